/** Processor time that HAProxy needs for a request: with the file that Muster writes, with a small one written by hand, and beside Caddy. */
import { execFile, execFileSync, spawn } from 'node:child_process'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { silentLog, systemClock } from '../../src/base/tools/index.ts'
import { startBalancer } from '../../src/balancer/haproxy/index.ts'
import { LogTail } from '../../src/host/logs/drivers/log-tail.ts'
import { settingsOf } from '../../test/support/balancer-settings.ts'
import { spawnSupervise } from '../../test/support/index.ts'
import { eventually } from '../harness/wait.ts'
import type { Bench } from './bench.ts'
import { processorMs } from './processor.ts'
import { head, row } from './table.ts'

const SITE = '127.0.67.1:8080'
const SERVERS = ['127.0.67.2', '127.0.67.3', '127.0.67.4']
const PORT = 3_000
const ROUNDS = 5
const CONNECTIONS = 32
const WARM_S = 1
const MEASURE_S = 3
/** TLS before the request is read costs more than the request, so both kinds of servers are measured. */
const KINDS = [
  { name: 'servers without TLS', tls: false },
  { name: 'servers with TLS', tls: true },
]

export async function requestTable(bench: Bench): Promise<void> {
  for (const { name, tls } of KINDS) {
    const directory = join(bench.directory, tls ? 'tls' : 'plain')
    mkdirSync(directory)
    await using _ = startServers(directory, tls)
    const costs = { GET: { ours: [], theirs: [] }, POST: { ours: [], theirs: [] } } as Costs
    for (let round = 0; round < ROUNDS; round++) {
      bench.note(`${name}, round ${round + 1} of ${ROUNDS}`)
      for (const method of ['GET', 'POST'] as const) {
        costs[method].ours.push(
          await withMuster(
            directory,
            tls,
            pid => costOf(directory, method, pid),
            join(directory, 'access.log'),
          ),
        )
        costs[method].theirs.push(await byHand(directory, tls, pid => costOf(directory, method, pid)))
      }
    }
    bench.each(name, costs)
    console.log(head(`a request costs HAProxy, µs; ${name}`, 'hand-made'))
    for (const [method, { ours, theirs }] of Object.entries(costs))
      console.log(row(method, ours, theirs, 1))
  }
  await caddyTable(bench)
}

/** A new connection for each POST costs the application time, too. So the servers are a Node application here. */
async function caddyTable(bench: Bench): Promise<void> {
  const { directory } = bench
  const listen = `for (const ip of ${JSON.stringify(SERVERS)}) require('http').createServer((request, response) =>
    request.resume().on('end', () => response.end('x'.repeat(100)))).listen(${PORT}, ip)`
  const application = start(process.execPath, ['-e', listen])
  await using _ = application.stop
  const costs = { GET: { ours: [], theirs: [] }, POST: { ours: [], theirs: [] } } as Costs
  for (let round = 0; round < ROUNDS; round++) {
    bench.note(`Caddy, round ${round + 1} of ${ROUNDS}`)
    for (const method of ['GET', 'POST'] as const) {
      const measure = (pid: number) => costOf(directory, method, pid, application.pid)
      costs[method].ours.push(
        await withMuster(directory, false, measure, join(directory, 'access.log')),
      )
      costs[method].theirs.push(await withCaddy(directory, measure))
    }
  }
  bench.each('beside Caddy', costs)
  console.log(head('proxy and application together, µs', 'Caddy'))
  for (const [method, { ours, theirs }] of Object.entries(costs))
    console.log(row(method, ours, theirs, 1))
}

async function withCaddy(
  directory: string,
  measure: (pid: number) => Promise<number>,
): Promise<number> {
  const path = join(directory, 'Caddyfile')
  const proxy = `reverse_proxy ${SERVERS.map(ip => `${ip}:${PORT}`).join(' ')} {\n lb_policy least_conn\n }`
  writeFileSync(path, `{\n admin off\n}\nhttp://${SITE} {\n bind ${SITE.split(':')[0]}\n ${proxy}\n}\n`)
  const homes = { XDG_CONFIG_HOME: directory, XDG_DATA_HOME: directory }
  const { pid, stop } = start('caddy', ['run', '--config', path], homes)
  await using _ = stop
  return await measure(pid)
}

type Costs = Record<'GET' | 'POST', { readonly ours: number[]; readonly theirs: number[] }>

/** The access log: HAProxy with and without it, in turn, and the agent, which records times and limits the size. */
export async function accessLogTable(bench: Bench): Promise<void> {
  const { directory } = bench
  await using _ = startServers(directory, false)
  const [on, off, agent]: number[][] = [[], [], []]
  for (let round = 0; round < ROUNDS; round++) {
    bench.note(`round ${round + 1} of ${ROUNDS}`)
    const log = join(directory, `${round}.log`)
    on?.push(await withMuster(directory, false, pid => costOf(directory, 'GET', pid), log))
    off?.push(await withMuster(directory, false, pid => costOf(directory, 'GET', pid)))
    agent?.push(tailCost(log))
  }
  console.log(head('a GET costs, µs', 'no log'))
  console.log(row('HAProxy with the access log', on ?? [], off ?? [], 1))
  console.log(row('… the agent', agent ?? [], [0], 2))
}

/** @returns microseconds of processor time for each line of a log */
function tailCost(path: string): number {
  const lines = readFileSync(path, 'latin1').split('\n').length
  const before = process.cpuUsage()
  const tail = new LogTail(path, 64 * 2 ** 20, { clock: systemClock, log: silentLog })
  tail.finish()
  const { user, system } = process.cpuUsage(before)
  tail.close()
  return (user + system) / lines
}

/** One HAProxy that answers for all servers itself: nothing is cheaper. */
function startServers(directory: string, tls: boolean): AsyncDisposable {
  const binds = SERVERS.map(
    ip => `    bind ${ip}:${PORT}${tls ? ` ssl crt ${certificate(directory)}` : ''}`,
  )
  const answer = `    http-request return status 200 content-type text/plain string "${'x'.repeat(100)}"`
  return startHaproxy(directory, 'servers', ['frontend servers', ...binds, answer]).stop
}

function certificate(directory: string): string {
  const [key, cert, both] = ['key', 'cert', 'pem'].map(name => join(directory, name)) as [
    string,
    string,
    string,
  ]
  const argv = ['req', '-x509', '-newkey', 'rsa:2048', '-nodes', '-days', '1', '-subj', '/CN=bench']
  execFileSync('openssl', [...argv, '-keyout', key, '-out', cert], { stdio: 'ignore' })
  writeFileSync(both, readFileSync(key, 'latin1') + readFileSync(cert, 'latin1'))
  return both
}

async function byHand(
  directory: string,
  tls: boolean,
  measure: (pid: number) => Promise<number>,
): Promise<number> {
  const servers = SERVERS.map(
    ip => `    server ${ip} ${ip}:${PORT} check${tls ? ' ssl verify none' : ''}`,
  )
  const site = ['frontend www', `    bind ${SITE}`, '    option forwardfor', '    default_backend web']
  const { pid, stop } = startHaproxy(directory, 'hand', [
    ...site,
    'backend web',
    '    balance leastconn',
    ...servers,
  ])
  await using _ = stop
  return await measure(pid)
}

async function withMuster(
  directory: string,
  tls: boolean,
  measure: (pid: number) => Promise<number>,
  accessLog?: string,
): Promise<number> {
  const haproxyProcess = spawnSupervise(silentLog, systemClock, accessLog)
  const web = tls ? { server_tls: { verify: 'none' as const } } : {}
  const config = {
    ...settingsOf({ pools: { web }, frontends: { www: { bind: SITE, pool: 'web' } } }),
    configPath: join(directory, 'haproxy.cfg'),
    runDir: directory,
    node: { name: 'lb', ip: '127.0.67.1' },
  }
  const balancer = await startBalancer(config, {
    clock: systemClock,
    log: silentLog,
    haproxyProcess,
  })
  try {
    balancer.setServers(
      SERVERS.map(ip => ({
        pool: 'web',
        name: ip,
        host: ip,
        ip,
        port: PORT,
        weight: 1,
        state: 'ready',
        liveness: 'alive',
      })),
    )
    const ready = () =>
      balancer.status().pools[0]?.servers.filter(({ state }) => state === 'ready').length
    await eventually(ready, count => count === SERVERS.length)
    return await measure(balancer.status().haproxy.workerPid as number)
  } finally {
    await balancer.stop({ keepHaproxy: false })
    await haproxyProcess.stop()
  }
}

/** @returns microseconds of processor time per request */
async function costOf(directory: string, method: 'GET' | 'POST', ...pids: number[]): Promise<number> {
  const script = join(directory, `${method}.lua`)
  writeFileSync(script, method === 'GET' ? '' : 'wrk.method = "POST"\nwrk.body = "x=1"\n')
  const load = async (seconds: number) => {
    const argv = ['-t1', `-c${CONNECTIONS}`, `-d${seconds}s`, '-s', script, `http://${SITE}/`]
    const { stdout } = await promisify(execFile)('wrk', argv)
    if (/Non-2xx|Socket errors/.test(stdout)) throw new Error(`requests have failed:\n${stdout}`)
    return Number(/(\d+) requests in/.exec(stdout)?.[1])
  }
  await eventually(() => load(WARM_S).catch(() => 0), Boolean) // until it listens
  const totalMs = () => pids.reduce((sum, pid) => sum + processorMs(pid), 0)
  const beforeMs = totalMs()
  const requests = await load(MEASURE_S)
  return ((totalMs() - beforeMs) * 1_000) / requests
}

const DEFAULTS = [
  'defaults',
  '    mode http',
  ...['client', 'server', 'connect'].map(phase => `    timeout ${phase} 30s`),
]

function startHaproxy(directory: string, name: string, lines: readonly string[]) {
  const path = join(directory, `${name}.cfg`)
  writeFileSync(path, `${[...DEFAULTS, ...lines].join('\n')}\n`)
  return start('haproxy', ['-db', '-f', path])
}

function start(command: string, args: readonly string[], env: Record<string, string> = {}) {
  const child = spawn(command, args, { stdio: 'ignore', env: { ...process.env, ...env } })
  const ended = new Promise<void>(resolve => child.once('exit', () => resolve()))
  const stop = {
    async [Symbol.asyncDispose]() {
      child.kill()
      await ended
    },
  }
  return { pid: child.pid as number, stop }
}
