/** A test tier with web servers and load balancers that share virtual IPs, all on one LAN. */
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

/** The host number of the first server. The load balancers are numbered from 1. */
const FIRST_SERVER = 11
const FIRST_SHARED = 50
/** Makes the drop rules run before a switchover's nftables table, whose priority is -310. */
const CUT_PRIORITY = -400

export interface AddressTierConfig {
  /** Default: 2. */
  readonly balancers?: number
  /** Default: 1. */
  readonly servers?: number
  /**
   * The IP version of each virtual IP. Default: one IPv4 address. If the list is empty, the load
   * balancers have no virtual IP.
   */
  readonly families?: readonly (4 | 6)[]
  /** Extra settings for each load balancer. They override the keys of the same name in each section. */
  readonly settings?: (tier: AddressTier, name: string) => MusterConfig
  /** Extra environment variables for the load balancers' agents. */
  readonly env?: Readonly<Record<string, string>>
  /** The application that the servers run. Default: `PLAIN_WEBAPP`. */
  readonly webapp?: string
}

/**
 * The processes that a test can kill on a load balancer. `keepalived` means both keepalived's parent
 * process and its child.
 */
export type Victim = 'haproxy' | 'agent' | 'keepalived' | 'keepalived-parent' | 'keepalived-child'

/** Records that a virtual IP appeared on a load balancer's interface. */
export interface SeenMove {
  readonly ip: string
  readonly to: string
  /** The time according to `systemClock`. */
  readonly atMs: number
}

/**
 * Runs real agents, HAProxy and keepalived, with a cluster key and a balancer key. The load balancers
 * are named `lb-1`, `lb-2` and so on. The servers are named `web-1` and so on, and are in the pool
 * `web`. Each host's network interface is called `data`. Requires root.
 */
export class AddressTier extends MachineTier {
  readonly servers: Machine[] = []
  /** The virtual IPs. */
  readonly addresses: readonly string[]
  readonly clusterKey = randomBytes(32).toString('base64')
  readonly balancerKey = randomBytes(32).toString('base64')
  /**
   * Every move of a virtual IP so far, as reported by the kernel. The initial assignment to a load
   * balancer also counts as a move.
   */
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

  /** Creates the hosts and their network, without starting any agents. */
  static async lay(config: AddressTierConfig = {}): Promise<AddressTier> {
    const { balancers, servers } = hostsOf(config)
    return new AddressTier(await Machines.open([...balancers, ...servers], 'lan'), config)
  }

  /** Creates the hosts and starts all agents, without waiting for them to be ready. */
  static async start(config: AddressTierConfig = {}): Promise<AddressTier> {
    const tier = await AddressTier.lay(config)
    const { balancers, servers } = hostsOf(config)
    for (const _ of balancers) tier.addBalancer()
    for (const _ of servers) tier.addServer()
    return tier
  }

  /** Starts the agent of the next load balancer, on a host that `lay` created. */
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

  /** Starts the agent of the next server, on a host that `lay` created. */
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

  /** The first virtual IP. */
  get address(): string {
    return this.addresses[0] as string
  }

  override get site(): string {
    return this.siteAt(this.address)
  }

  /** @param ip A virtual IP, or a load balancer's own IP address. */
  siteAt(ip: string): string {
    return `http://${isIPv6(ip) ? `[${ip}]` : ip}:${this.ports.site}/`
  }

  /**
   * Returns the load balancers that are powered on and have the virtual IP on their interface. This
   * queries the kernel rather than the agents.
   */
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

  /**
   * Returns the name of the load balancer that clients currently send their packets to, according to
   * the test process's ARP cache.
   */
  async balancerInArpCache(ip = this.address): Promise<string | undefined> {
    const { stdout } = await promisify(execFile)(programPath('ip'), ['neigh', 'show', ip])
    return this.balancers.find(({ host }) => stdout.includes(this.machines.network.mac(host)))?.name
  }

  /**
   * Waits until exactly one load balancer holds the virtual IP.
   * @param former Keep waiting while this load balancer holds it.
   */
  async untilActive(ip = this.address, former?: Machine): Promise<Machine> {
    const [name] = await eventually(
      async () => (await this.activeBalancers(ip)).map(active => active.name),
      names => names.length === 1 && names[0] !== former?.name,
    )
    return this.balancers.find(balancer => balancer.name === name) as Machine
  }

  /** Waits until every load balancer that is powered on has all servers in rotation. */
  async untilServing(): Promise<void> {
    for (const { name, host, agent } of this.balancers)
      if (this.machines.hasPower(host))
        await until(
          async () => (await readyIn(agent)).length === this.servers.length,
          `${name} has all servers`,
        )
  }

  /**
   * Checks that every load balancer that is powered on sees each virtual IP as stable: one load
   * balancer is active, no move is in progress, and all of them are ready. Each must also have all
   * servers in rotation.
   * @param drained A load balancer that is expected to be drained instead of ready.
   * @returns The first problem found, or undefined if there is none.
   * @throws If an agent doesn't respond.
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

  /**
   * Waits until `unsteadiness` finds no problem.
   * @returns The load balancer that holds the first virtual IP.
   */
  async untilSteady(): Promise<Machine> {
    await eventually(
      () => this.unsteadiness(),
      problem => problem === undefined,
    )
    return await this.untilActive()
  }

  /**
   * Sends ARP requests for the IP address from the client's interface for one second.
   * @returns The sorted names of the load balancers that reply. Any other host is listed by its MAC
   *   address.
   */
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

  /**
   * Returns the PIDs of the victim's processes, as seen in the machine's PID namespace. Parents come
   * before their children.
   */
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

  /**
   * Sends a signal to the victim's processes. A killed agent isn't restarted until you call
   * `startAgain`.
   * @throws If the victim isn't running.
   */
  async kill(machine: Omit<Machine, 'agent'>, victim: Victim, signal = 'KILL'): Promise<void> {
    const pids = this.pidsOf(machine, victim).join(' ')
    if (pids === '') throw new Error(`${victim} does not run on ${machine.name}`)
    // Ignore failures, because a child may exit on its own once its parent has received the signal.
    await this.machines.processes(machine.host).exec('sh', '-c', `kill -s ${signal} ${pids}; true`)
  }

  /**
   * Drops the VRRP packets that arrive at these load balancers, until `heal` is called or they reboot.
   */
  async cutVrrp(at: readonly Machine[] = this.balancers): Promise<void> {
    await Promise.all(at.map(balancer => this.#drop(balancer, 'meta l4proto 112')))
  }

  /**
   * Drops all packets that a load balancer receives from the servers' hosts, until `heal` is called or
   * the load balancer reboots.
   */
  async cutServers(balancer: Machine): Promise<void> {
    await this.#drop(
      balancer,
      `ip saddr { ${this.servers.map(({ host }) => this.ip(host)).join(', ')} }`,
    )
  }

  /**
   * Blocks all packets between the load balancers until `heal` is called. Clients and servers can still
   * reach every load balancer.
   */
  async cutBalancers(): Promise<void> {
    await this.machines.network.separate(this.balancers.map(({ host }) => host))
  }

  /** Undoes `cutVrrp`, `cutServers` and `cutBalancers`. */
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

  /**
   * Records in `moves` when a virtual IP appears on the machine. The monitor runs outside the machine's
   * PID namespace, so it keeps working while the machine is frozen.
   */
  #monitor({ name, host }: Machine): void {
    const command = [programPath('ip'), '-oneline', 'monitor', 'address', 'dev', 'data']
    const monitor = new TestProcess([...this.machines.network.enter(host), ...command])
    this.#monitors.set(host, monitor)
    // The kernel also reports an address when it is merely renewed, which isn't a move.
    const held = new Set<string>()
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
