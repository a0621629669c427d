/** The tier of `muster prove scale`: machines that share the replicas of one service. */
import { randomBytes } from 'node:crypto'
import { copyFileSync, existsSync, mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { HostEngines } from './host-engines.ts'
import { Machines } from './machines.ts'
import type { TestProcess } from './test-process.ts'
import { Tier, type TierAgent } from './tier.ts'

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

/** A machine with an agent. */
export interface Machine {
  readonly name: string
  readonly host: number
  /** The agent of the last boot. */
  agent: TierAgent
}

/** Real agents with a ring key, and real HAProxy. Needs root, as `Hosts` does. */
export class ScaleTier extends Tier {
  readonly machines: Machines
  /** The machines that have the service: `host-1`, `host-2` … */
  readonly hosts: Machine[] = []
  readonly balancers: Machine[] = []
  readonly #config: ScaleTierConfig
  readonly #engines: HostEngines | undefined
  readonly #ringKey = randomBytes(32).toString('base64')
  readonly #started: TestProcess[] = []
  readonly #boots: Promise<void>[] = []

  private constructor(machines: Machines, config: ScaleTierConfig) {
    super(machines)
    this.machines = machines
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

  /** Appends the output of each program to `NAME.log`. */
  override run(
    name: string,
    command: readonly string[],
    env: Record<string, string> = {},
    host = 1,
  ): TestProcess {
    const started = super.run(name, command, env, host, join(this.directory, `${name}.log`))
    this.#started.push(started)
    return started
  }

  siteOf({ host }: Pick<Machine, 'host'>): string {
    return `http://${this.machines.network.siteIpOf(host)}:${this.ports.site}/`
  }

  /** Counts the processes of the application on a machine, in containers or not. Asks no agent. */
  replicasOn({ host }: Machine): number {
    if (!this.machines.hasPower(host)) return 0
    const all = this.machines.processes(host).commandLines()
    return all.filter(([program, script]) => program === this.node && script === this.webapp).length
  }

  /** Asks a machine's Docker engine how many containers run. Undefined without an engine. */
  async containersOn({ host }: Machine): Promise<number | undefined> {
    return await this.#engines?.containers(host)
  }

  /** Kills all processes of a machine. No other machine gets a packet that says so. */
  async cutPower({ host }: Machine): Promise<void> {
    await this.machines.cutPower(host)
  }

  /** Sends SIGTERM to the agent, as systemd does, and cuts the power when the agent has ended. */
  async shutDown(machine: Machine): Promise<void> {
    await this.signal(machine.name, 'TERM', machine.host)
    await machine.agent.process.exited
    await this.cutPower(machine)
  }

  /** Boots a machine without power, and starts its agent. Its disk is as it was. */
  async boot(machine: Machine): Promise<void> {
    const booted = this.#boot(machine)
    this.#boots.push(booted)
    await booted
  }

  /** Stops all processes of a machine. Its kernel still accepts connections. */
  async freeze({ host }: Machine): Promise<void> {
    await this.machines.processes(host).freeze()
  }

  async thaw({ host }: Machine): Promise<void> {
    await this.machines.processes(host).thaw()
    for (const { child } of this.#started) child.kill('SIGCONT') // nsenter stops when its child stops
  }

  /** Runs a command of `muster` on a machine. @throws when it fails */
  async askOn({ host, agent }: Machine, ...args: string[]): Promise<void> {
    const command = this.spawn([this.node, this.program, ...args, '--socket', agent.socket], {}, host)
    if ((await command.exited) !== 0)
      throw new Error(`muster ${args.join(' ')} has failed: ${command.output.trim()}`)
  }

  /** Copies the logs of agents, engines and HAProxy to a directory that outlives the tier. @returns the directory */
  keepLogs(): string {
    const kept = mkdtempSync(join(tmpdir(), 'muster-prove-logs-'))
    const logs = readdirSync(this.directory).filter(name => name.endsWith('.log'))
    for (const name of logs) copyFileSync(join(this.directory, name), join(kept, name))
    for (const { name, agent } of this.balancers) {
      const log = join(agent.directory, 's/services/haproxy.log')
      if (existsSync(log)) copyFileSync(log, join(kept, `${name}-haproxy.log`))
    }
    return kept
  }

  override executed(): string[] {
    return this.#engines?.executed() ?? super.executed()
  }

  override async [Symbol.asyncDispose](): Promise<void> {
    await Promise.allSettled(this.#boots) // or a machine would start after the end
    await super[Symbol.asyncDispose]()
    this.#engines?.[Symbol.dispose]()
  }

  async #boot(machine: Machine): Promise<void> {
    const { name, host, agent } = machine
    rmSync(join(agent.directory, 'r'), { recursive: true, force: true }) // a real host has it in /run
    await this.machines.boot(host)
    if (this.hosts.includes(machine)) await this.#engines?.start(host)
    machine.agent = this.startAgain(name, host)
  }

  async #startAll(): Promise<void> {
    const { hosts, hostsBalance = false } = this.#config
    const all = numbersOf(this.#config)
    await Promise.all(all.slice(-hosts).map(async host => await this.#engines?.start(host)))
    const cluster = { encrypt: this.#ringKey, join: all.map(host => this.gossip(host)) }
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
