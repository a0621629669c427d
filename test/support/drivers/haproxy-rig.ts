import { execFileSync } from 'node:child_process'
import { mkdtemp, rm } from 'node:fs/promises'
import {
  Agent,
  createServer,
  request,
  type RequestListener,
  type Server as HttpServer,
} from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type Log, silentLog, systemClock, systemRandom } from '../../../src/base/tools/index.ts'
import {
  type Balancer,
  type BalancerConfig,
  type BalancerDeps,
  startBalancer,
} from '../../../src/balancer/haproxy/index.ts'
import type { WantedServer } from '../../../src/balancer/pool/index.ts'
import { settingsOf } from '../balancer-settings.ts'
import { spawnSupervise } from './spawn-supervise.ts'

/**
 * Cleanup functions for what a test has started on the loopback interface, such as a load balancer with
 * a real HAProxy, and the web servers behind it.
 */
export const endings: (() => Promise<unknown>)[] = []

/** Stops everything that a test has started, in reverse order. */
export async function endAll(): Promise<void> {
  for (const ending of endings.splice(0).reverse()) await ending()
}

/**
 * Test processes that run in parallel use different ports. All of them are below the kernel's ephemeral
 * port range.
 */
let nextPort =
  20_000 + (Number(process.env['VITEST_POOL_ID'] ?? 0) % 4) * 3_000 + (process.pid % 50) * 40

/** A port that no other test of this run uses. */
export function freshPort(): number {
  return nextPort++
}

/** Returns true if the HAProxy in PATH has this version, such as `3.3`, or a later one. */
export function isHaproxyAtLeast(version: string): boolean {
  const [, installed = ''] = /version (\S+)/.exec(execFileSync('haproxy', ['-v']).toString()) ?? []
  return installed.localeCompare(version, 'en', { numeric: true }) >= 0
}

export interface Rig {
  readonly config: BalancerConfig
  readonly port: number
  readonly haproxyProcess: ReturnType<typeof spawnSupervise>
  readonly start: () => Promise<Balancer>
}

/**
 * Prepares a load balancer with a real HAProxy and no agent. `start` starts it, and `endAll` stops it.
 */
export async function rig(
  more: Partial<BalancerConfig> = {},
  {
    log = silentLog,
    port = freshPort(),
    accessLog,
    ...otherDeps
  }: {
    readonly log?: Log
    readonly port?: number
    readonly accessLog?: string
  } & Partial<Pick<BalancerDeps, 'makeControl' | 'clock'>> = {},
): Promise<Rig> {
  const dir = await mkdtemp(join(tmpdir(), 'mb-'))
  const haproxyProcess = spawnSupervise(silentLog, systemClock, accessLog)
  endings.push(
    () => rm(dir, { recursive: true }),
    () => haproxyProcess.stop(),
  )
  const config: BalancerConfig = {
    configPath: join(dir, 'haproxy.cfg'),
    runDir: dir,
    ...settingsOf({
      frontends: { www: { bind: `127.0.21.1:${port}`, pool: 'web' } },
      pools: { web: {} },
    }),
    node: { name: 'lb-1', ip: '127.0.21.1' },
    ...more,
  }
  const start = async (): Promise<Balancer> => {
    const deps = { clock: systemClock, random: systemRandom, log, haproxyProcess, ...otherDeps }
    const balancer = await startBalancer(config, deps)
    endings.push(() => balancer.stop({ keepHaproxy: true }))
    return balancer
  }
  return { config, port, haproxyProcess, start }
}

/** Starts a web server. By default it answers with its own address. */
export async function web(
  ip: string,
  port = freshPort(),
  onRequest: RequestListener = (_, response) => response.end(ip),
): Promise<{ server: WantedServer; http: HttpServer }> {
  const http = createServer(onRequest)
  await new Promise<void>(resolve => http.listen(port, ip, resolve))
  endings.push(async () => {
    http.closeAllConnections()
    http.close()
  })
  const name = `web-${ip.replaceAll('.', '-')}`
  return {
    server: { pool: 'web', name, host: name, ip, port, weight: 1, state: 'ready', liveness: 'alive' },
    http,
  }
}

/** Sends one request to the frontend of a rig, on a new connection. */
export function get(
  port: number,
  method = 'GET',
  localAddress?: string,
): Promise<{ status: number; body: string }> {
  return new Promise((resolve, reject) => {
    const outgoing = request(
      { host: '127.0.21.1', port, method, localAddress, agent: new Agent({ keepAlive: false }) },
      response => {
        let body = ''
        response.on('data', chunk => (body += chunk))
        response.on('end', () => resolve({ status: response.statusCode ?? 0, body }))
      },
    )
    outgoing.on('error', reject)
    outgoing.end()
  })
}
