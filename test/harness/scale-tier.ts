/** Machines that share the replicas of one service. */
import { randomBytes } from 'node:crypto'
import { HostEngines } from './host-engines.ts'
import { type Machine, MachineTier } from './machine-tier.ts'
import { Machines } from './machines.ts'

/** The requests that one replica of `SCALE_APP` can work on at once. */
export const WORKERS = 4
/** Begins a ledger line with the id of a request that a hung replica holds. */
const HELD = 'held:'
/** The name of a hung replica in the process table. */
const HUNG_TITLE = 'hung-replica'
/** The environment variables that `SCALE_APP` needs. */
export const SCALE_APP_ENV = { WORKERS: String(WORKERS), HELD, HUNG_TITLE }

export interface ScaleTierConfig {
  /** The number of hosts that have the service `web`. */
  readonly hosts: number
  /** The setting `scale` of the service. */
  readonly scale: number | object
  /** Each host has a Docker engine, and the replicas are containers. */
  readonly containers?: boolean
  /** Each host is a balancer, too. Default: the balancer `lb` has a machine of its own. */
  readonly hostsBalance?: boolean
  /** The application. Default: the sample application. */
  readonly webapp?: string
  /** More variables for the application. */
  readonly env?: Readonly<Record<string, string>>
  /** More settings for the pool `web`. */
  readonly pool?: object
}

/** Real agents with a cluster key, and real HAProxy. Needs root. */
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

  /** Counts the processes of the application on a machine, in containers or not. A hung one does not count. Asks no agent. */
  replicasOn(machine: Machine): number {
    return this.#pidsOn(machine, this.node, this.webapp).length
  }

  /** Lets one replica of a machine hang. Needs `SCALE_APP`. */
  async hangReplica(machine: Machine): Promise<void> {
    const [pid] = this.#pidsOn(machine, this.node, this.webapp)
    if (pid === undefined) throw new Error(`${machine.name} has no replica`)
    await this.signal(pid, 'USR2', machine.host)
  }

  hasHungReplica(machine: Machine): boolean {
    return this.#pidsOn(machine, HUNG_TITLE).length > 0
  }

  /** The ids of the requests and WebSockets that hung replicas have held, by their own account. */
  held(): string[] {
    return this.executed().flatMap(line => (line.startsWith(HELD) ? line.slice(HELD.length) : []))
  }

  /** Asks a machine's Docker engine how many containers run. Undefined without an engine. */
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

/** The first machine is a balancer, and the last ones have the service. */
function numbersOf({ hosts, hostsBalance }: ScaleTierConfig): number[] {
  return Array.from({ length: hostsBalance === true ? hosts : hosts + 1 }, (_, index) => index + 1)
}
