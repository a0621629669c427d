/**
 * The site for test/slow/status.test.ts. It has two load balancers, lb-1 and lb-2, each with its own IP
 * address and its own traffic. The pool `web` has three servers, plus `fallback`, which is an HAProxy
 * `backup` server. The small pool `blog` runs on web-1.
 */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { apiRequest, type Status, type SummaryResponse } from '../../src/cluster/api/index.ts'
import { systemClock, systemRandom } from '../../src/base/tools/index.ts'
import { AddressTier } from './address-tier.ts'
import type { Machine } from './machine-tier.ts'
import { linesOf } from './tier.ts'
import { eventually } from './wait.ts'
import { type LoadGenerator, startLoad } from '../../src/load/index.ts'

/** The name of the fallback server, which HAProxy uses only when all other servers are down. */
export const BACKUP = 'fallback'

const APP = join(import.meta.dirname, 'status-app.mjs')
const SERVER_HOSTS = [11, 12, 13]
const BACKUP_HOST = 14
/** Each pool's frontend port, server port, and requests per second on each load balancer. */
const POOLS = {
  web: { frontend: 8080, port: 3000, rate: 15 },
  blog: { frontend: 8081, port: 3001, rate: 1 },
}
const CLIENT_TIMEOUT_MS = 4_000
const ASK_MS_MAX = 2_000
const RECOVERY_MS_MAX = 120_000

export class Site implements AsyncDisposable {
  readonly tier: AddressTier
  /** The generated requests that have finished, each with the server that responded. */
  readonly requests: { readonly pool: string; readonly server: string | undefined }[] = []
  readonly #loads: LoadGenerator[] = []

  private constructor(tier: AddressTier) {
    this.tier = tier
  }

  static async open(): Promise<Site> {
    const site = new Site(await AddressTier.lay({ servers: 4, families: [], settings: settingsOf }))
    await site.#start().catch(async (failure: unknown) => {
      await site[Symbol.asyncDispose]()
      throw failure
    })
    return site
  }

  /** @param app the name of a server, `blog`, or `BACKUP` */
  setFault(app: string, fault: '' | 'errors'): void {
    writeFileSync(this.#faultFile(app), fault)
  }

  /** Sends a signal to the applications of a host. */
  async signalApps({ host }: Machine, signal: string): Promise<void> {
    const processes = this.tier.machines.processes(host)
    const pids = processes.list().flatMap(({ argv, pid }) => (argv[1] === APP ? pid : []))
    await processes.exec('sh', '-c', `kill -s ${signal} ${pids.join(' ')}; true`)
  }

  /**
   * Kills a load balancer's agent.
   * @returns A function that restarts the agent.
   */
  async killAgent(balancer: Machine): Promise<() => Promise<void>> {
    await this.tier.kill(balancer, 'agent')
    return async () => {
      balancer.agent = this.tier.startAgain(balancer.name, balancer.host)
      await eventually(
        () => this.summaryOn(balancer),
        ({ summary }) => summary !== undefined,
        100,
        RECOVERY_MS_MAX,
      )
    }
  }

  /**
   * Returns what `muster status` currently reports. The summary is missing if the agent doesn't
   * respond.
   */
  async summaryOn({ agent }: Machine): Promise<SummaryResponse> {
    const response = apiRequest(agent.socket, 'GET /v1/summary', {}, AbortSignal.timeout(ASK_MS_MAX))
    return await response.catch(() => ({ alerts: [] }))
  }

  /** Returns what `muster history --at` says. */
  async historyOn({ agent }: Machine, at: number): Promise<SummaryResponse> {
    const response = await apiRequest(agent.socket, 'GET /v1/history', { at })
    return 'servers' in response
      ? { summary: response.summary, alerts: response.alerts ?? [] }
      : { alerts: [] }
  }

  /**
   * Returns the messages that `notify` has sent. Both load balancers send them over the network to the
   * same pager.
   */
  messages(): { readonly status: Status }[] {
    return linesOf(join(this.tier.directory, 'told')).map(
      line => JSON.parse(line) as { status: Status },
    )
  }

  /** Waits until both load balancers have all servers in rotation. */
  async untilWhole(): Promise<void> {
    for (const balancer of this.tier.balancers)
      await eventually(
        async () => (await balancer.agent.status()).balancer?.pools.flatMap(pool => pool.servers) ?? [],
        servers => servers.filter(({ state }) => state === 'ready').length === SERVER_HOSTS.length + 1,
        1_000,
        RECOVERY_MS_MAX,
      )
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const stopped = Promise.all(this.#loads.map(load => load.stop()))
    await this.tier[Symbol.asyncDispose]()
    await stopped
  }

  async #start(): Promise<void> {
    const { tier } = this
    tier.addBalancer()
    tier.addBalancer()
    const cluster = { encrypt: tier.clusterKey, join: [tier.gossip(1), tier.gossip(2)] }
    for (const [index, host] of SERVER_HOSTS.entries()) {
      const name = `web-${index + 1}`
      const blog = index === 0 && { blog: this.#service('blog', 'blog', host) }
      const services = { web: this.#service(name, 'web', host), ...blog }
      tier.servers.push({ name, host, agent: tier.muster(name, host, { cluster, services }) })
    }
    const { command, env } = this.#service(BACKUP, 'web', BACKUP_HOST)
    tier.run(BACKUP, command, { ...env, PAGER: join(tier.directory, 'told') }, BACKUP_HOST)
    await this.untilWhole()
    for (const { host } of tier.balancers)
      for (const [pool, { frontend, rate }] of Object.entries(POOLS))
        this.#loads.push(this.#load(pool, `http://${tier.ip(host)}:${frontend}/`, rate))
  }

  #load(pool: string, url: string, rate: number): LoadGenerator {
    const rates =
      rate > 1 ? { close: rate * 0.4, 'keep-alive': rate * 0.4, post: rate * 0.2 } : { close: 1 }
    const config = {
      url,
      rates,
      serverHeader: 'x-backend-name',
      echo: true,
      clients: 50,
      timeoutMs: CLIENT_TIMEOUT_MS,
    }
    return startLoad(config, {
      clock: systemClock,
      random: systemRandom,
      onEnd: ({ server }) => void this.requests.push({ pool, server }),
    })
  }

  #service(name: string, pool: keyof typeof POOLS, host: number) {
    this.setFault(name, '')
    const { port } = POOLS[pool]
    const env = {
      HOST: this.tier.ip(host),
      PORT: String(port),
      SERVER_NAME: name,
      FAULT: this.#faultFile(name),
    }
    return { command: [process.execPath, APP], env, pool, port, ready: { http: '/' } }
  }

  #faultFile(app: string): string {
    return join(this.tier.directory, `${app}.fault`)
  }
}

function settingsOf(tier: AddressTier) {
  const check = { http: '/', timeout: '2s' }
  const frontends = Object.entries(POOLS).map(([pool, { frontend }]) => [
    pool,
    { bind: `:${frontend}`, pool },
  ])
  return {
    notify: `curl -fsS -m 3 --data-binary @- http://${tier.ip(BACKUP_HOST)}:${POOLS.web.port}/pager`,
    balancer: {
      trusted_proxies: [`${tier.ip(1).replace(/\d+$/, '0')}/24`],
      frontends: Object.fromEntries(
        frontends.map(([pool, frontend]) => [`${pool as string}-in`, frontend]),
      ),
      pools: { web: { check }, blog: { check } },
      extra: {
        pools: { web: `server ${BACKUP} ${tier.ip(BACKUP_HOST)}:${POOLS.web.port} backup check` },
      },
    },
  }
}
