/**
 * The network that `Machines` run on, whose links ("cables") can be cut. Each host has its own network
 * namespace, which is connected to bridges. All of this lives inside one outer namespace, which is
 * destroyed when the test ends, even if the test is killed.
 *
 * ```
 *   test process ── client ──┐
 *                          host 1 ── data ───┬─ bridge `data` ───┬── data ─── host 2 …
 *                                 └─ gossip ─┴─ bridge `gossip` ─┴─ gossip ─┘
 * ```
 * Each host has one IP address for traffic between hosts. Traffic to or from port 7946 uses the
 * `gossip` link, and all other traffic uses the `data` link, so that either can be cut separately.
 * Clients run in the test process, which reaches each host over a third bridge, `client`.
 *
 * A LAN (`open(hosts, 'lan')`) uses only the `data` bridge, to which the test process is also
 * connected. A LAN has IPv6, and uses ARP instead of static entries, so that an IP address can move
 * between hosts.
 *
 * Requires root.
 */
import { execFile } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { freshNumber, Namespace } from './namespaces.ts'
import { programPath } from './programs.ts'

const run = promisify(execFile)
const GOSSIP_PORT = 7946
/**
 * The number of the routing table for gossip, and the preference of the rules that select that table.
 * The system doesn't use this number for either purpose.
 */
const GOSSIP_TABLE = 77

export type Cable = 'data' | 'gossip'
export const CABLES: readonly Cable[] = ['data', 'gossip']
const BRIDGES = [...CABLES, 'client'] as const
type Bridge = (typeof BRIDGES)[number]

export class Network implements AsyncDisposable {
  readonly #n: number
  readonly #hosts: readonly number[]
  readonly #isLan: boolean
  readonly #namespace: Namespace
  readonly #directory = mkdtempSync(join(tmpdir(), 'hosts-'))

  private constructor(n: number, hosts: readonly number[], isLan: boolean, namespace: Namespace) {
    this.#isLan = isLan
    this.#n = n
    this.#hosts = hosts
    this.#namespace = namespace
  }

  /**
   * Creates the network. Host `h` has the IP address 10.77.n.h, where n differs between tests. Clients
   * reach the host at 10.78.n.h, or at its own address on a LAN.
   * @param hosts The host numbers, from 1 to 250. Host 1 is required.
   * @throws If this process isn't allowed to configure the network. Nothing is left behind in that
   *   case.
   */
  static async open(hosts: readonly number[], kind?: 'lan'): Promise<Network> {
    const opened = new Network(
      freshNumber(),
      hosts,
      kind === 'lan',
      await Namespace.open({ ownNetwork: true }),
    )
    try {
      await opened.#lay()
    } catch (error) {
      await opened[Symbol.asyncDispose]()
      throw new Error('no network of several hosts; it needs root', {
        cause: error,
      })
    }
    return opened
  }

  ip(host: number): string {
    return `10.77.${this.#n}.${host}`
  }

  /** The IPv6 address of a host in a LAN. */
  ip6(host: number): string {
    return `fd77:${this.#n + 1}::${host}`
  }

  /** Returns the IP address at which clients in the test process reach a host. */
  siteIpOf(host: number): string {
    return this.#isLan ? this.ip(host) : `10.78.${this.#n}.${host}`
  }

  /** Returns the path at which the test process can open a host's network namespace. */
  networkFile(host: number): string {
    return `/proc/${this.#namespace.pid}/root${this.#netOf(host)}`
  }

  /**
   * Gives a host a new network namespace, so that it has no connections or firewall rules, as after a
   * reboot.
   */
  async renew(host: number): Promise<void> {
    await this.#onBridge([
      ...this.#bridges.map(bridge => `ip link del ${bridge}${host}`),
      `umount --lazy ${this.#netOf(host)}`,
      ...this.#hostLines(host),
    ])
  }

  /**
   * Returns the prefix that makes a command run in a host's network namespace. This works even while
   * the host is frozen.
   */
  enter(host: number): readonly string[] {
    return [...this.#namespace.enter, programPath('nsenter'), `--net=${this.#netOf(host)}`, '--']
  }

  /** Runs a command in a host's network namespace, and returns its output. */
  async exec(host: number, ...command: string[]): Promise<string> {
    const [program, ...argv] = [...this.enter(host), ...command]
    return (await run(program as string, argv)).stdout
  }

  /**
   * Cuts a host's cables at the bridge. The host keeps its addresses and routes, as when a
   * switch dies.
   */
  async cutLink(host: number, cables = this.#cables): Promise<void> {
    await this.#onBridge(cables.map(cable => `ip link set ${cable}${host} down`))
  }

  async healLink(host: number, cables = this.#cables): Promise<void> {
    await this.#onBridge(cables.map(cable => `ip link set ${cable}${host} up`))
  }

  /** Makes a host's cables so long that a round trip to the host takes this much longer. */
  async delay(host: number, roundTripMs: number, cables = this.#cables): Promise<void> {
    const program = `${process.execPath} --no-warnings ${join(import.meta.dirname, 'delay-line.ts')}`
    await this.#onBridge(
      cables.flatMap(cable => {
        const [far, near, bridge] = ['far', 'near', 'end'].map(name => `${name}-${cable}${host}`)
        return [
          `ip link add ${bridge} up type bridge forward_delay 0 mcast_snooping 0`,
          `ip tuntap add ${far} mode tap && ip link set ${far} master ${bridge} up`,
          `ip tuntap add ${near} mode tap && ip link set ${near} master ${cable} up`,
          `ip link set ${cable}${host} master ${bridge}`,
          `setsid -f ${program} ${far} ${near} ${roundTripMs / 2} </dev/null >/dev/null 2>&1`,
        ]
      }),
    )
  }

  /**
   * Cuts the links in one direction, so that the host receives nothing while its own packets still
   * reach the other hosts.
   */
  async deafen(host: number, cables = this.#cables): Promise<void> {
    await this.#onBridge(cables.map(cable => `${this.#delivery(cable, host, 'off')} fdb_flush`))
  }

  async undeafen(host: number, cables = this.#cables): Promise<void> {
    await this.#onBridge(cables.map(cable => this.#delivery(cable, host, 'on')))
  }

  /**
   * Blocks all packets between these hosts, including ARP. Each of them can still reach all other
   * hosts. Pass an empty list to heal the partition.
   */
  async separate(hosts: readonly number[]): Promise<void> {
    await this.#onBridge(
      this.#hosts.flatMap(host =>
        this.#cables.map(
          cable =>
            `ip link set ${cable}${host} type bridge_slave isolated ${hosts.includes(host) ? 'on' : 'off'}`,
        ),
      ),
    )
  }

  /** Returns the MAC address of a host's `data` interface. */
  mac(host: number): string {
    return macOf('data', host)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#namespace[Symbol.asyncDispose]()
    // The kernel removes the namespace and its veth pair when the last process exits, but open
    // connections can delay that, so delete the pair explicitly.
    await run(programPath('ip'), ['link', 'del', this.clientCable]).catch(() => undefined)
    rmSync(this.#directory, { recursive: true, force: true })
  }

  async #lay(): Promise<void> {
    await this.#onBridge([
      'ip link set lo up',
      // The files are absent without br_netfilter.
      'for file in /proc/sys/net/bridge/bridge-nf-call-*; do [ ! -w "$file" ] || echo 0 > "$file"; done',
      ...BRIDGES.map(bridge => `ip link add ${bridge} up type bridge forward_delay 0 mcast_snooping 0`),
      ...this.#hosts.flatMap(host => this.#hostLines(host)),
    ])
    const pair = ['type', 'veth', 'peer', 'name', 'test', 'netns', String(this.#namespace.pid)]
    await run(programPath('ip'), ['link', 'add', this.clientCable, ...pair])
    await this.#onBridge([`ip link set test master ${this.#isLan ? 'data' : 'client'} up`])
    await run(programPath('ip'), ['addr', 'add', `${this.siteIpOf(254)}/24`, 'dev', this.clientCable])
    await run(programPath('ip'), ['link', 'set', this.clientCable, 'up'])
    if (this.#isLan)
      await run('sh', [
        '-c',
        withIpv6(`${programPath('ip')} addr add ${this.ip6(254)}/64 dev ${this.clientCable} nodad`),
      ])
  }

  /**
   * Returns the shell commands that create a host's network namespace, keep it alive by mounting it on
   * a file, and connect it to the bridges.
   */
  #hostLines(host: number): string[] {
    const net = this.#netOf(host)
    return [
      `: > ${net} && unshare --net=${net} ip link set lo up`,
      ...this.#bridges.flatMap(bridge => [
        `ip link add ${bridge}${host} type veth peer name ${bridge} address ${macOf(bridge, host)} netns ${net}`,
        `ip link set ${bridge}${host} master ${bridge} up`,
      ]),
      this.#withinHost(host, [
        // Without this, the connections of killed processes keep the namespace alive for minutes.
        'echo 1 > /proc/sys/net/ipv4/tcp_orphan_retries',
        ...(this.#isLan ? this.#lanLines(host) : this.#insideLines(host)),
      ]),
    ]
  }

  #lanLines(host: number): string[] {
    return [
      'ip link set data up',
      `ip addr add ${this.ip(host)}/24 dev data`,
      withIpv6(`ip addr add ${this.ip6(host)}/64 dev data nodad`),
    ]
  }

  /**
   * Returns the shell commands that configure the network inside a host. They add static ARP entries,
   * so that a link works again as soon as it is restored.
   */
  #insideLines(host: number): string[] {
    const neighbours = this.#hosts.filter(other => other !== host)
    return [
      // Turn off reverse path filtering, because gossip arrives on one interface and responses leave on
      // another.
      'echo 0 > /proc/sys/net/ipv4/conf/all/rp_filter',
      ...CABLES.map(
        cable => `echo 0 > /proc/sys/net/ipv4/conf/${cable}/rp_filter && ip link set ${cable} up`,
      ),
      `ip addr add ${this.siteIpOf(host)}/24 dev client`,
      'ip link set client up',
      `ip addr add ${this.ip(host)}/24 dev data`,
      `ip route add 10.77.${this.#n}.0/24 dev gossip src ${this.ip(host)} table ${GOSSIP_TABLE}`,
      ...['sport', 'dport'].map(
        port => `ip rule add pref ${GOSSIP_TABLE} ${port} ${GOSSIP_PORT} lookup ${GOSSIP_TABLE}`,
      ),
      ...CABLES.flatMap(cable =>
        neighbours.map(
          other =>
            `ip neigh replace ${this.ip(other)} lladdr ${macOf(cable, other)} dev ${cable} nud permanent`,
        ),
      ),
    ]
  }

  get #bridges(): readonly Bridge[] {
    return this.#isLan ? ['data'] : BRIDGES
  }

  get #cables(): readonly Cable[] {
    return this.#isLan ? ['data'] : CABLES
  }

  #delivery(cable: Cable, host: number, to: 'on' | 'off'): string {
    const ways = ['learning', 'flood', 'bcast_flood', 'mcast_flood'].map(way => `${way} ${to}`)
    return `ip link set ${cable}${host} type bridge_slave ${ways.join(' ')}`
  }

  /** The name of the interface that connects the test process to this network. */
  get clientCable(): string {
    return `client-${this.#n}`
  }

  #netOf(host: number): string {
    return join(this.#directory, String(host))
  }

  #withinHost(host: number, lines: readonly string[]): string {
    return `nsenter --net=${this.#netOf(host)} -- sh -euc '${lines.join('\n')}'`
  }

  async #onBridge(lines: readonly string[]): Promise<void> {
    await this.#namespace.exec('sh', '-euc', lines.join('\n'))
  }
}

/** Wraps a shell command so that it is skipped on a machine without IPv6. */
function withIpv6(line: string): string {
  return `if grep -qs 0 /proc/sys/net/ipv6/conf/default/disable_ipv6; then ${line}; fi`
}

/** Returns a locally administered MAC address that is unique to the bridge and the host. */
function macOf(bridge: Bridge, host: number): string {
  return `02:77:00:00:0${BRIDGES.indexOf(bridge)}:${host.toString(16).padStart(2, '0')}`
}
