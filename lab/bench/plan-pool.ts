/** A pool of any size behind a real HAProxy, in this process: changes are handed to the balancer, receipts say when they are done. */
import { mkdirSync } from 'node:fs'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { Scope, silentLog, systemClock, systemRandom } from '../../src/base/index.ts'
import {
  type Balancer,
  type BalancerConfig,
  type Receipt,
  startBalancer,
} from '../../src/haproxy/index.ts'
import type { WantedServer } from '../../src/pool/index.ts'
import { spawnSupervise } from '../../test/support/index.ts'
import { eventually } from '../harness/wait.ts'
import { settingsOf } from '../../test/support/balancer-settings.ts'

/** Servers that are added, drained and removed. */
export const MANY = 1_000
/** All servers are this one listener, on 127.100.0.1 and further. */
const PORT = 3_000
const PER_NET = 250
/** Checks are HAProxy's business; of thousands of servers they would keep the machine busy. */
const CHECK_INTERVAL = '10s'

export interface PoolOptions {
  readonly template: 'slots' | 'named'
  readonly slots: number
}

export class BenchPool implements AsyncDisposable {
  readonly balancer: Balancer
  readonly config: BalancerConfig
  readonly #scope: Scope
  #waiting: ((receipt: Receipt) => void) | undefined

  private constructor(balancer: Balancer, config: BalancerConfig, scope: Scope) {
    this.balancer = balancer
    this.config = config
    this.#scope = scope
    balancer.onReceipt(receipt => this.#waiting?.(receipt))
  }

  static async open(directory: string, { template, slots }: PoolOptions): Promise<BenchPool> {
    await using scope = new Scope()
    mkdirSync(directory, { recursive: true })
    const listener = createServer(socket => socket.on('error', () => socket.destroy()).end())
    await new Promise<void>(listening => listener.listen(PORT, '0.0.0.0', listening))
    scope.defer(() => new Promise<void>(closed => listener.close(() => closed())))
    const haproxyProcess = spawnSupervise(silentLog)
    scope.defer(() => haproxyProcess.stop())
    const config = {
      ...settingsOf({
        pools: { web: { slots, check: { interval: CHECK_INTERVAL } } },
        frontends: { www: { bind: '127.0.195.1:8080', pool: 'web' } },
      }),
      template,
      configPath: join(directory, 'haproxy.cfg'),
      runDir: directory,
      reloadSpacingMs: 0,
      node: { name: 'lb', ip: '127.0.195.1' },
    }
    const deps = { clock: systemClock, random: systemRandom, log: silentLog, haproxyProcess }
    const balancer = scope.use(await startBalancer(config, deps))
    return new BenchPool(balancer, config, scope.move())
  }

  /** Hands the list to the balancer. @returns milliseconds until HAProxy has acknowledged what changes */
  async change(
    servers: readonly WantedServer[],
  ): Promise<{ readonly ms: number; readonly receipt: Receipt }> {
    const startedAtMs = performance.now()
    return await new Promise(done => {
      this.#waiting = receipt => {
        this.#waiting = undefined
        done({ ms: performance.now() - startedAtMs, receipt })
      }
      this.balancer.setServers(servers)
    })
  }

  /** The whole pool, up by HAProxy's checks. */
  async settle(servers: readonly WantedServer[]): Promise<void> {
    this.balancer.setServers(servers)
    await this.balancer.whenIdle()
    await eventually(
      () => this.balancer.status().pools[0]?.servers.filter(server => server.state === 'ready').length,
      ready => ready === servers.length,
    )
    await this.balancer.whenIdle()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#scope[Symbol.asyncDispose]()
  }
}

export function serversOf(count: number): WantedServer[] {
  return Array.from({ length: count }, (_, at) => {
    const ip = `127.100.${Math.floor(at / PER_NET)}.${1 + (at % PER_NET)}`
    return {
      pool: 'web',
      name: `web-${at}`,
      host: `web-${at}`,
      ip,
      port: PORT,
      weight: 1,
      state: 'ready',
      liveness: 'alive',
    }
  })
}

/** The same list with one of them otherwise. */
export function withOne(
  servers: readonly WantedServer[],
  at: number,
  change: Partial<WantedServer>,
): WantedServer[] {
  const changed = [...servers]
  changed[at] = { ...(servers[at] as WantedServer), ...change }
  return changed
}
