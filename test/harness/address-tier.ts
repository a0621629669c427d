/** Load balancers that share virtual IPs, and web servers, in one LAN. */
import { execFile } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { isIPv6 } from 'node:net'
import { basename } from 'node:path'
import { createInterface } from 'node:readline'
import type { Readable } from 'node:stream'
import { promisify } from 'node:util'
import { apiRequest } from '../../src/cluster/api/index.ts'
import { systemClock } from '../../src/base/tools/index.ts'
import { type Machine, MachineTier } from './machine-tier.ts'
import { Machines } from './machines.ts'
import { PLAIN_WEBAPP, programPath } from './programs.ts'
import { type MusterConfig, LONG_TIMEOUT_CHECK, readyIn } from './tier.ts'
import { TestProcess } from './test-process.ts'
import { eventually, until } from './wait.ts'

/** The balancers are the hosts 1, 2 …, and the servers begin here. */
const FIRST_SERVER = 11
const FIRST_SHARED = 50
/** Before the table of a planned move, which has -310. */
const CUT_PRIORITY = -400

export interface AddressTierConfig {
  /** Default: 2. */
  readonly balancers?: number
  /** Default: 1. */
  readonly servers?: number
  /** The family of each shared address. Default: one of IPv4. Empty: no `balancer.address`. */
  readonly families?: readonly (4 | 6)[]
  /** More settings of each balancer. They replace the keys of the same name in each section. */
  readonly settings?: (tier: AddressTier, name: string) => MusterConfig
  /** More variables for the balancers' agents. */
  readonly env?: Readonly<Record<string, string>>
  /** The application. Default: `PLAIN_WEBAPP`. */
  readonly webapp?: string
}

/** The processes of a balancer that can be killed. `keepalived` is both its parent and its child. */
export type Victim = 'haproxy' | 'agent' | 'keepalived' | 'keepalived-parent' | 'keepalived-child'

/** A shared address has appeared on a balancer's interface. */
export interface SeenMove {
  readonly ip: string
  readonly to: string
  /** By `systemClock`. */
  readonly atMs: number
}

/**
 * Real agents with both keys, HAProxy and keepalived. The balancers are `lb-1`, `lb-2` …, and the
 * servers `web-1` …, in pool `web`. Each has the interface `data`. Needs root.
 */
export class AddressTier extends MachineTier {
  readonly servers: Machine[] = []
  /** The shared addresses. */
  readonly addresses: readonly string[]
  readonly clusterKey = randomBytes(32).toString('base64')
  readonly balancerKey = randomBytes(32).toString('base64')
  /** All moves so far, as the kernels have reported them. The first active balancer counts, too. */
  readonly moves: SeenMove[] = []
  readonly #config: AddressTierConfig
  readonly #monitors = new Map<number, TestProcess>()

  private constructor(machines: Machines, config: AddressTierConfig) {
    super(machines)
    this.#config = config
    this.webapp = config.webapp ?? PLAIN_WEBAPP
    this.addresses = (config.families ?? [4]).map((family, index) =>
      machines.network[family === 4 ? 'ip' : 'ip6'](FIRST_SHARED + index),
    )
  }

  /** Lays the network, and starts no agent. */
  static async lay(config: AddressTierConfig = {}): Promise<AddressTier> {
    const { balancers, servers } = hostsOf(config)
    return new AddressTier(await Machines.open([...balancers, ...servers], 'lan'), config)
  }

  /** Starts all agents, and does not wait for them. */
  static async start(config: AddressTierConfig = {}): Promise<AddressTier> {
    const tier = await AddressTier.lay(config)
    const { balancers, servers } = hostsOf(config)
    for (const _ of balancers) tier.addBalancer()
    for (const _ of servers) tier.addServer()
    return tier
  }

  /** Starts the agent of the next balancer that `lay` has made room for. */
  addBalancer(): Machine {
    const host = this.balancers.length + 1
    const name = `lb-${host}`
    const more = this.#config.settings?.(this, name) ?? {}
    const agent = this.muster(name, host, {
      ...more,
      cluster: { ...this.#cluster(), balancer_key: this.balancerKey, ...more.cluster },
      balancer: {
        address: this.addresses,
        frontends: { http: { bind: `:${this.ports.site}`, pool: 'web' } },
        pools: { web: { check: LONG_TIMEOUT_CHECK } },
        ...more.balancer,
      },
    })
    const machine = { name, host, agent }
    this.balancers.push(machine)
    this.#monitor(machine)
    return machine
  }

  /** Starts the agent of the next server that `lay` has made room for. */
  addServer(): Machine {
    const host = FIRST_SERVER + this.servers.length
    const name = `web-${this.servers.length + 1}`
    const machine = { name, host, agent: this.backend(name, host, { cluster: this.#cluster() }) }
    this.servers.push(machine)
    return machine
  }

  override startAgain(name: string, host: number, env: Record<string, string> = {}) {
    return super.startAgain(name, host, { ...(host < FIRST_SERVER && this.#config.env), ...env })
  }

  /** The first shared address. */
  get address(): string {
    return this.addresses[0] as string
  }

  override get site(): string {
    return this.siteAt(this.address)
  }

  /** @param ip a shared address, or a balancer's own */
  siteAt(ip: string): string {
    return `http://${isIPv6(ip) ? `[${ip}]` : ip}:${this.ports.site}/`
  }

  /** The balancers with power that have the address on their interface. Asks the kernel, and no agent. */
  async activeBalancers(ip = this.address): Promise<Machine[]> {
    const running = this.balancers.filter(({ host }) => this.machines.hasPower(host))
    const responses = await Promise.all(running.map(({ host }) => this.hasAddress(host, ip)))
    return running.filter((_, index) => responses[index])
  }

  async hasAddress(host: number, ip = this.address): Promise<boolean> {
    return (await this.machines.network.exec(host, 'ip', 'addr', 'show', 'dev', 'data')).includes(
      ` ${ip}/`,
    )
  }

  /** The balancer to which clients send their packets now, by this process's ARP cache. */
  async balancerInArpCache(ip = this.address): Promise<string | undefined> {
    const { stdout } = await promisify(execFile)(programPath('ip'), ['neigh', 'show', ip])
    return this.balancers.find(({ host }) => stdout.includes(this.machines.network.mac(host)))?.name
  }

  /** Waits until exactly one balancer has the address. @param former must not be that balancer */
  async untilActive(ip = this.address, former?: Machine): Promise<Machine> {
    const [name] = await eventually(
      async () => (await this.activeBalancers(ip)).map(active => active.name),
      names => names.length === 1 && names[0] !== former?.name,
    )
    return this.balancers.find(balancer => balancer.name === name) as Machine
  }

  /** Waits until each balancer with power sends requests to all servers. */
  async untilServing(): Promise<void> {
    for (const { name, host, agent } of this.balancers)
      if (this.machines.hasPower(host))
        await until(
          async () => (await readyIn(agent)).length === this.servers.length,
          `${name} has all servers`,
        )
  }

  /**
   * Asks each balancer with power whether all of them could take each address.
   * @param drained a balancer that must be drained
   * @returns what is missing. Undefined if nothing is. @throws while an agent does not answer
   */
  async unsteadiness(drained?: Machine): Promise<string | undefined> {
    const running = this.balancers.filter(({ host }) => this.machines.hasPower(host))
    for (const { name: asked, agent } of running) {
      const { addresses } = await apiRequest(agent.socket, 'GET /v1/addresses')
      for (const ip of this.addresses) {
        const {
          active = [],
          movingTo,
          balancers = [],
        } = addresses.find(address => address.ip === ip) ?? {}
        if (active.length !== 1 || movingTo !== undefined)
          return `${asked} sees no single active balancer of ${ip}`
        for (const { name } of running) {
          const { role, health, isSilent = true } = balancers.find(other => other.name === name) ?? {}
          if (isSilent) return `${asked} does not hear ${name}`
          if (role !== 'active' && role !== 'standby') return `${asked} sees ${name} as ${role}`
          if (health !== (name === drained?.name ? 'drained' : 'ready'))
            return `${asked} sees ${name} as ${health}`
        }
      }
    }
    for (const { name, agent } of running)
      if ((await readyIn(agent)).length < this.servers.length) return `${name} lacks a server`
    return undefined
  }

  /** Waits until each balancer with power could take each address. @returns the active balancer of the first one */
  async untilSteady(): Promise<Machine> {
    await eventually(
      () => this.unsteadiness(),
      problem => problem === undefined,
    )
    return await this.untilActive()
  }

  /** Asks by ARP, as a client, for one second. @returns the names of the balancers that answer, sorted; for an unknown host, the hardware address */
  async arping(ip = this.address): Promise<string[]> {
    const { network } = this.machines
    const argv = ['-b', '-w', '1', '-I', network.clientCable, ip]
    const program = programPath('arping')
    const output = await new Promise<string>(done => execFile(program, argv, (_, text) => done(text)))
    const macs = new Set(output.toLowerCase().match(/(?<=\[)[\da-f:]{17}/g))
    return [...macs]
      .map(mac => this.balancers.find(({ host }) => network.mac(host) === mac)?.name ?? mac)
      .sort()
  }

  /** The pids of a balancer's processes, in its own namespace. Parents come first. */
  pidsOf({ host }: Pick<Machine, 'host'>, victim: Victim): number[] {
    const all = this.machines.processes(host).list()
    if (victim === 'agent')
      return all
        .filter(({ argv }) => argv[1] === this.program && argv[2] === 'agent')
        .map(({ pid }) => pid)
    const [program, part] = victim.split('-')
    const family = all.filter(({ argv: [path = ''] }) => basename(path) === program)
    const isChild = (parent: number) => family.some(({ pid }) => pid === parent)
    return family
      .filter(({ parent }) => part === undefined || isChild(parent) === (part === 'child'))
      .sort((a, b) => a.pid - b.pid)
      .map(({ pid }) => pid)
  }

  /** Nothing starts a killed agent again: call `startAgain`. @throws if the victim does not run */
  async kill(machine: Omit<Machine, 'agent'>, victim: Victim, signal = 'KILL'): Promise<void> {
    const pids = this.pidsOf(machine, victim).join(' ')
    if (pids === '') throw new Error(`${victim} does not run on ${machine.name}`)
    // A child can end by itself when its parent has got the signal.
    await this.machines.processes(machine.host).exec('sh', '-c', `kill -s ${signal} ${pids}; true`)
  }

  /** Drops the VRRP packets that arrive at these balancers, until `heal` or their next boot. */
  async cutVrrp(at: readonly Machine[] = this.balancers): Promise<void> {
    await Promise.all(at.map(balancer => this.#drop(balancer, 'meta l4proto 112')))
  }

  /** Drops all that a balancer gets from the servers' machines, until `heal` or its next boot. */
  async cutServers(balancer: Machine): Promise<void> {
    await this.#drop(
      balancer,
      `ip saddr { ${this.servers.map(({ host }) => this.ip(host)).join(', ')} }`,
    )
  }

  /** Lets no packet pass between the balancers, until `heal`. Clients and servers still reach all of them. */
  async cutBalancers(): Promise<void> {
    await this.machines.network.separate(this.balancers.map(({ host }) => host))
  }

  /** Ends all cuts. */
  async heal(): Promise<void> {
    const { network } = this.machines
    await Promise.all([
      network.separate([]),
      ...this.balancers.map(({ host }) =>
        network.exec(host, programPath('nft'), 'add table inet cut; delete table inet cut'),
      ),
    ])
  }

  override async [Symbol.asyncDispose](): Promise<void> {
    await super[Symbol.asyncDispose]()
    await Promise.all([...this.#monitors.values()].map(monitor => monitor.killAndWait('SIGKILL')))
  }

  protected override async beforeAgent(machine: Machine): Promise<void> {
    await this.#monitors.get(machine.host)?.killAndWait('SIGKILL')
    if (this.balancers.includes(machine)) this.#monitor(machine)
  }

  /** The monitor is no process of the machine, so it also works during a freeze. */
  #monitor({ name, host }: Machine): void {
    const command = [programPath('ip'), '-oneline', 'monitor', 'address', 'dev', 'data']
    const monitor = new TestProcess([...this.machines.network.enter(host), ...command])
    this.#monitors.set(host, monitor)
    const held = new Set<string>() // the kernel also reports an address that is only renewed
    createInterface(monitor.child.stdout as Readable).on('line', line => {
      const ip = this.addresses.find(address => line.includes(` ${address}/`))
      if (ip === undefined) return
      if (line.startsWith('Deleted')) return void held.delete(ip)
      if (!held.has(ip)) this.moves.push({ ip, to: name, atMs: systemClock.nowMs() })
      held.add(ip)
    })
  }

  async #drop({ host }: Machine, match: string): Promise<void> {
    const rules = [
      'add table inet cut',
      `add chain inet cut arriving { type filter hook prerouting priority ${CUT_PRIORITY}; }`,
      `add rule inet cut arriving ${match} drop`,
    ]
    await this.machines.network.exec(host, programPath('nft'), rules.join('; '))
  }

  #cluster(): object {
    const { balancers, servers } = hostsOf(this.#config)
    return { encrypt: this.clusterKey, join: [...balancers, ...servers].map(host => this.gossip(host)) }
  }
}

function hostsOf({
  balancers = 2,
  servers = 1,
}: AddressTierConfig): Record<'balancers' | 'servers', number[]> {
  const from = (first: number, length: number) => Array.from({ length }, (_, index) => first + index)
  return { balancers: from(1, balancers), servers: from(FIRST_SERVER, servers) }
}
