/** The setups that the `overload` benchmark compares. Each has three gunicorn replicas. */
import { programPath } from '../test/harness/programs.ts'
import type { Tier } from '../test/harness/tier.ts'
import { eventually } from '../test/harness/wait.ts'
import { startCaddy, startHaproxy, startTraefik, write } from './proxies.ts'

export const HOSTS = [2, 3, 4]
export const WORKERS = 2
export const WORK_MS = 200

/**
 * `/work` keeps a worker busy, and `/` is for health checks. Each response contains the PIDs of the
 * gunicorn master and the worker.
 */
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
  /** Whether the setup replaces a hung replica. */
  readonly replaces: boolean
  start(tier: Tier): Promise<void> | void
}

/**
 * `maxconn` allows one connection per worker, so that no request waits for a busy worker while another
 * worker is free.
 */
export const HAND_WRITTEN: Make = {
  name: 'HAProxy by hand',
  replaces: false,
  start: withGunicorns((tier, site, servers) =>
    startHaproxy(tier, site, servers, ['option httpchk GET /', `default-server maxconn ${WORKERS}`]),
  ),
}

export const MAKES: readonly Make[] = [
  { name: 'Muster with default settings', replaces: true, start: tier => startMuster(tier, {}) },
  {
    name: 'Muster with an HTTP check',
    replaces: true,
    start: tier => startMuster(tier, { check: { http: '/' } }),
  },
  HAND_WRITTEN,
  { name: 'Traefik', replaces: false, start: withGunicorns(startTraefik) },
  { name: 'Caddy', replaces: false, start: withGunicorns(startCaddy) },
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

function withGunicorns(startProxy: typeof startCaddy): Make['start'] {
  return tier => void startProxy(tier, new URL(tier.site).host, startGunicorns(tier))
}

/** Starts gunicorn on each host, and returns the addresses. */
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

/** Writes the Python application. Call this before starting a setup. */
export function writeApp(tier: Tier): void {
  write(tier, 'app.py', APP)
}
