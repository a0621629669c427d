/**
 * A tier under load, with the load balancer `lb` and the servers `web-1` to `web-3`. Tests can inject
 * faults into the servers.
 */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { LoadGenerator } from '../../../src/load/index.ts'
import { type Browser, openPage, type Page } from '../../harness/browser.ts'
import { Machines } from '../../harness/machines.ts'
import { WEBAPP } from '../../harness/programs.ts'
import { loadOn, type MusterConfig, Tier, type TierAgent, untilReady } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import { apiRequest, type Summary } from '../../../src/cluster/api/index.ts'

export const SERVERS = ['web-1', 'web-2', 'web-3'] as const
export type ServerName = (typeof SERVERS)[number]
const ENCRYPT = 'c2l4dGVlbiBieXRlIGtleQ=='

export interface ShopOptions {
  /** Settings for the pool `web`. */
  readonly pool?: object
  /** Additional settings for the service `web`. */
  readonly service?: object
  readonly config?: (tier: Tier) => MusterConfig
}

/** Lets the dashboard's tests inject faults, open the dashboard and inspect the load on a tier. */
export class Shop implements AsyncDisposable {
  readonly hosts: Machines
  readonly tier: Tier
  lb!: TierAgent
  load!: LoadGenerator
  readonly agents = {} as Record<ServerName, TierAgent>

  private constructor(hosts: Machines, tier: Tier) {
    this.hosts = hosts
    this.tier = tier
  }

  static async open(options: ShopOptions = {}): Promise<Shop> {
    const hosts = await Machines.open([1, 2, 3, 4])
    const shop = new Shop(hosts, await Tier.open(hosts))
    await shop.#start(options).catch(async (failure: unknown) => {
      await shop[Symbol.asyncDispose]()
      throw failure
    })
    return shop
  }

  hostOf(server: ServerName): number {
    return SERVERS.indexOf(server) + 2
  }

  /** @param fault The name of a fault in `fault.mjs`, or '' for none. */
  setFault(server: ServerName, fault: string): void {
    writeFileSync(join(this.tier.directory, `${server}.fault`), fault)
  }

  async pidOf(server: ServerName): Promise<number> {
    return (await this.agents[server].status()).services[0]?.pid as number
  }

  async summary(): Promise<Summary | undefined> {
    return (await apiRequest(this.lb.socket, 'GET /v1/summary')).summary
  }

  /** Opens the link that `muster dashboard` prints. */
  async openPage(browser: Browser, options?: Parameters<typeof openPage>[2]): Promise<Page> {
    const output = await this.tier.exec(
      'env',
      'SUDO_USER=anna',
      process.execPath,
      this.tier.program,
      'dashboard',
      '--socket',
      this.lb.socket,
    )
    const page = await openPage(browser, /http\S+/.exec(output)?.[0] as string, options)
    await page.getByText('web-1').first().waitFor()
    return page
  }

  /** Counts the load generator's requests that didn't get a successful response. */
  failedCount(): number {
    const { lost, unknown } = this.load.stats()
    return lost + unknown
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const stopped = this.load?.stop()
    await this.tier[Symbol.asyncDispose]()
    await stopped
  }

  async #start({ pool, service, config }: ShopOptions): Promise<void> {
    const { tier, hosts } = this
    const cluster = { encrypt: ENCRYPT }
    const dashboard = { listen: `${hosts.siteIp}:7375`, name: 'Shop' }
    const pools = { web: { check: { http: '/' }, ...pool } }
    this.lb = tier.balancer(cluster, { dashboard, ...config?.(tier) }, {}, { pools })
    for (const name of SERVERS) {
      const host = this.hostOf(name)
      const { web } = tier.services(name, host) as { web: { env: object } }
      const preload = join(import.meta.dirname, 'fault.mjs')
      const command = [process.execPath, '--import', preload, WEBAPP]
      const env = { ...web.env, FAULT: join(tier.directory, `${name}.fault`) }
      const services = { web: { ...web, ...service, command, env } }
      this.agents[name] = tier.muster(name, host, {
        cluster: { ...cluster, join: [tier.gossip(1)] },
        services,
      })
    }
    await untilReady(this.lb, SERVERS)
    await eventually(
      () => this.summary(),
      summary => summary?.status === 'ok' || config !== undefined,
    )
    this.load = loadOn(tier, { timeoutMs: 40_000 })
  }
}
