/** Three gunicorns behind each balancer that the table `overload` compares. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { condaProgram } from '../harness/conda.ts'
import { programPath } from '../harness/programs.ts'
import type { Tier } from '../harness/tier.ts'
import { eventually } from '../harness/wait.ts'

export const HOSTS = [2, 3, 4]
export const WORKERS = 2
export const WORK_MS = 200

/** `/work` keeps a worker, and `/` is for checks. Each answer has the pids of the master and of the worker. */
const APP = `import os, time

def app(environ, start_response):
    if environ['PATH_INFO'] == '/work':
        time.sleep(${WORK_MS / 1000})
    body = f'{os.getppid()} {os.getpid()}'.encode()
    start_response('200 OK', [('Content-Length', str(len(body)))])
    return [body]
`

export interface Make {
  readonly name: string
  /** False if nobody starts a successor for a hung replica. */
  readonly replaces: boolean
  start(tier: Tier): Promise<void> | void
}

export const HAND_WRITTEN: Make = { name: 'HAProxy by hand', replaces: false, start: startHaproxy }

export const MAKES: readonly Make[] = [
  { name: 'Muster as init sets it up', replaces: true, start: tier => startMuster(tier, {}) },
  {
    name: 'Muster with an HTTP check',
    replaces: true,
    start: tier => startMuster(tier, { check: { http: '/' } }),
  },
  HAND_WRITTEN,
  { name: 'Traefik', replaces: false, start: startTraefik },
  { name: 'Caddy', replaces: false, start: startCaddy },
]

/** Resolves when each host has one replica, so that none moves during the measurement. */
async function startMuster(tier: Tier, pool: object): Promise<void> {
  tier.balancer({}, {}, undefined, { pools: { web: pool } })
  const scale = { min: HOSTS.length, max: HOSTS.length, concurrency: WORKERS }
  const agents = HOSTS.map(host => {
    const command = `exec ${gunicorn(tier, `${tier.ip(host)}:$PORT`).join(' ')}`
    const web = { command, port: 'auto', pool: 'web', scale, ready: { http: '/' } }
    return tier.muster(`web-${host}`, host, { cluster: { join: [tier.gossip(1)] }, services: { web } })
  })
  await eventually(
    () => Promise.all(agents.map(agent => agent.status())),
    all => all.every(({ services }) => services.map(({ state }) => state).join() === 'ready'),
  )
}

/** With one connection for each worker, no request waits behind a busy worker while another one is free. */
function startHaproxy(tier: Tier): void {
  const servers = startGunicorns(tier).map(
    (address, index) => `server web${index} ${address} check maxconn ${WORKERS}`,
  )
  const lines = [
    'listen web',
    `bind ${new URL(tier.site).host}`,
    'mode http',
    'balance leastconn',
    'option httpchk GET /',
    'timeout connect 5s',
    'timeout client 30s',
    'timeout server 30s',
    ...servers,
  ]
  tier.run('haproxy', [
    programPath('haproxy'),
    '-f',
    write(tier, 'haproxy.cfg', `${lines.join('\n  ')}\n`),
  ])
}

function startTraefik(tier: Tier): void {
  const servers = startGunicorns(tier).map(address => ({ url: `http://${address}` }))
  const http = {
    routers: { web: { rule: 'PathPrefix(`/`)', service: 'web' } },
    services: { web: { loadBalancer: { servers } } },
  }
  tier.run('traefik', [
    condaProgram('traefik'),
    '--global.checkNewVersion=false',
    `--entryPoints.web.address=${new URL(tier.site).host}`,
    `--providers.file.filename=${write(tier, 'routes.yaml', JSON.stringify({ http }))}`,
  ])
}

function startCaddy(tier: Tier): void {
  const { host, hostname } = new URL(tier.site)
  const text = `{\n admin off\n}\nhttp://${host} {\n bind ${hostname}\n reverse_proxy ${startGunicorns(tier).join(' ')}\n}\n`
  const homes = { XDG_CONFIG_HOME: tier.directory, XDG_DATA_HOME: tier.directory }
  tier.run('caddy', [programPath('caddy'), 'run', '--config', write(tier, 'Caddyfile', text)], homes)
}

/** @returns their addresses */
function startGunicorns(tier: Tier): string[] {
  return HOSTS.map(host => {
    const address = `${tier.ip(host)}:${tier.ports.web}`
    tier.run(`gunicorn-${host}`, gunicorn(tier, address), {}, host)
    return address
  })
}

function gunicorn(tier: Tier, address: string): string[] {
  return [
    programPath('gunicorn'),
    `--workers=${WORKERS}`,
    `--bind=${address}`,
    `--chdir=${tier.directory}`,
    'app:app',
  ]
}

/** Call it before a make starts. */
export function writeApp(tier: Tier): void {
  write(tier, 'app.py', APP)
}

/** @returns the file's path */
function write(tier: Tier, name: string, text: string): string {
  const path = join(tier.directory, name)
  writeFileSync(path, text)
  return path
}
