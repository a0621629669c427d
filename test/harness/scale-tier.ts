/** A test tier in which the replicas of one service are spread over several machines. */
import { randomBytes } from 'node:crypto'
import { HostEngines } from './host-engines.ts'
import { type Machine, MachineTier } from './machine-tier.ts'
import { Machines } from './machines.ts'

/** The number of requests that one replica of `SCALE_APP` can handle concurrently. */
export const WORKERS = 4
/** The prefix of a ledger line that records the ID of a request that is stuck in a hung replica. */
const HELD = 'held:'
/** The name of a hung replica in the process table. */
const HUNG_TITLE = 'hung-replica'
/** The environment variables that `SCALE_APP` needs. */
export const SCALE_APP_ENV = { WORKERS: String(WORKERS), HELD, HUNG_TITLE }

export interface ScaleTierConfig {
  /** The number of hosts that have the service `web`. */
  readonly hosts: number
  /** The service's `scale` setting. */
  readonly scale: number | object
  /** Runs Docker on each host, and the replicas as containers. */
  readonly containers?: boolean
  /** Makes every host a load balancer too. By default, the load balancer `lb` has its own machine. */
  readonly hostsBalance?: boolean
  /** The application. Default: the sample application. */
  readonly webapp?: string
  /** Extra environment variables for the application. */
  readonly env?: Readonly<Record<string, string>>
  /** More settings for the pool `web`. */
  readonly pool?: object
}

/** Runs real agents with a cluster key, and real HAProxy. Requires root. */
export class ScaleTier extends MachineTier {
  /** The machines that have the service: `host-1`, `host-2` … */
  readonly hosts: Machine[] = []
  readonly #config: ScaleTierConfig
  readonly #engines: HostEngines | undefined
  readonly #clusterKey = randomBytes(32).toString('base64')

  private constructor(machines: Machines, config: ScaleTierConfig) {
    super(machines)
    this.#config = config
    this.webapp = config.webapp ?? this.webapp
    this.#engines = config.containers === true ? new HostEngines(this) : undefined
  }

  /** Starts all agents, and does not wait for them. */
  static async start(config: ScaleTierConfig): Promise<ScaleTier> {
    const tier = new ScaleTier(await Machines.open(numbersOf(config)), config)
    try {
      await tier.#startAll()
    } catch (failure) {
      await tier[Symbol.asyncDispose]()
      throw failure
    }
    return tier
  }

  siteOf({ host }: Pick<Machine, 'host'>): string {
    return `http://${this.machines.network.siteIpOf(host)}:${this.ports.site}/`
  }

  /**
   * Counts the application's processes on a machine, including those in containers but not hung ones.
   * This reads the process table rather than asking an agent.
   */
  replicasOn(machine: Machine): number {
    return this.#pidsOn(machine, this.node, this.webapp).length
  }

  /** Makes one replica on a machine hang. The application must be `SCALE_APP`. */
  async hangReplica(machine: Machine): Promise<void> {
    const [pid] = this.#pidsOn(machine, this.node, this.webapp)
    if (pid === undefined) throw new Error(`${machine.name} has no replica`)
    await this.signal(pid, 'USR2', machine.host)
  }

  hasHungReplica(machine: Machine): boolean {
    return this.#pidsOn(machine, HUNG_TITLE).length > 0
  }

  /**
   * Returns the IDs of the requests and WebSockets that got stuck in hung replicas, as recorded in the
   * replicas' ledgers.
   */
  held(): string[] {
    return this.executed().flatMap(line => (line.startsWith(HELD) ? line.slice(HELD.length) : []))
  }

  /**
   * Returns the number of containers running on a machine, or undefined if the tier doesn't use Docker.
   */
  async containersOn({ host }: Machine): Promise<number | undefined> {
    return await this.#engines?.containers(host)
  }

  override executed(): string[] {
    return this.#engines?.executed() ?? super.executed()
  }

  override async [Symbol.asyncDispose](): Promise<void> {
    await super[Symbol.asyncDispose]()
    this.#engines?.[Symbol.dispose]()
  }

  protected override async beforeAgent(machine: Machine): Promise<void> {
    if (this.hosts.includes(machine)) await this.#engines?.start(machine.host)
  }

  #pidsOn({ host }: Machine, ...command: string[]): number[] {
    const all = this.machines.hasPower(host) ? this.machines.processes(host).list() : []
    return all
      .filter(({ argv }) => command.every((word, index) => argv[index] === word))
      .map(({ pid }) => pid)
  }

  async #startAll(): Promise<void> {
    const { hosts, hostsBalance = false } = this.#config
    const all = numbersOf(this.#config)
    await Promise.all(all.slice(-hosts).map(async host => await this.#engines?.start(host)))
    const cluster = { encrypt: this.#clusterKey, join: all.map(host => this.gossip(host)) }
    for (const host of all) {
      const hasService = hostsBalance || host > 1
      const isBalancer = hostsBalance || host === 1
      const name = hasService ? `host-${this.hosts.length + 1}` : 'lb'
      const agent = this.muster(name, host, {
        cluster,
        ...(isBalancer && this.#balancerSections(host)),
        ...(hasService && this.#serviceSections(name, host)),
      })
      const machine = { name, host, agent }
      if (hasService) this.hosts.push(machine)
      if (isBalancer) this.balancers.push(machine)
    }
  }

  #balancerSections(host: number): object {
    const frontends = { http: { bind: new URL(this.siteOf({ host })).host, pool: 'web' } }
    return { balancer: { frontends, pools: { web: { check: { http: '/' }, ...this.#config.pool } } } }
  }

  #serviceSections(name: string, host: number): object {
    const { PORT: _, ...env } = this.webEnv(name, host)
    const web = {
      command: [this.node, this.webapp],
      env: { ...env, ...this.#config.env },
      pool: 'web',
      port: 'auto',
      ready: { http: '/' },
      scale: this.#config.scale,
    }
    if (this.#engines === undefined) return { services: { web } }
    const docker = { socket: this.#engines.socketOf(host) }
    return { docker, services: { web: this.#engines.containerOf(web) } }
  }
}

/**
 * Returns the host numbers. Host 1 is always a load balancer, and the last `hosts` machines run the
 * service.
 */
function numbersOf({ hosts, hostsBalance }: ScaleTierConfig): number[] {
  return Array.from({ length: hostsBalance === true ? hosts : hosts + 1 }, (_, index) => index + 1)
}
