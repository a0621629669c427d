/**
 * The network of `Machines`, with cables that can be cut. Each host has a network namespace on
 * bridges. All of them are inside one outer namespace, which ends with the test, even if the
 * test is killed.
 *
 * ```
 *   test process ── client ──┐
 *                          host 1 ── data ───┬─ bridge `data` ───┬── data ─── host 2 …
 *                                 └─ gossip ─┴─ bridge `gossip` ─┴─ gossip ─┘
 * ```
 * A host has one address. Traffic to or from port 7946 uses the cable `gossip`, and all other
 * traffic the cable `data`. So each can be cut alone. Clients run in the test's own process,
 * which reaches each host over a third bridge, `client`.
 *
 * A LAN (`open(hosts, 'lan')`) has only the bridge `data`, and the test's own process is on it, too. It has
 * IPv6, and neighbours are found by ARP, so an address can move between hosts.
 *
 * Needs root.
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
 * The number of a route table, and the preference of the rules that lead to it. The system uses
 * neither.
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
   * Host `h` is 10.77.n.h, where n differs from test to test. Clients reach it as 10.78.n.h.
   * @param hosts the numbers of the hosts, 1 to 250. Host 1 is required
   * @throws when this process may not change its network. Nothing is left behind then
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

  /** The address of a host for clients in the test's own process. */
  siteIpOf(host: number): string {
    return this.#isLan ? this.ip(host) : `10.78.${this.#n}.${host}`
  }

  /** The file of a host's network namespace, as the test's own process can open it. */
  networkFile(host: number): string {
    return `/proc/${this.#namespace.pid}/root${this.#netOf(host)}`
  }

  /** Gives a host a new network, as after a boot: it knows no connection, and has no firewall rule. */
  async renew(host: number): Promise<void> {
    await this.#onBridge([
      ...this.#bridges.map(bridge => `ip link del ${bridge}${host}`),
      `umount --lazy ${this.#netOf(host)}`,
      ...this.#hostLines(host),
    ])
  }

  /** The first words of a command that runs in a host's network, also while that host is frozen. */
  enter(host: number): readonly string[] {
    return [...this.#namespace.enter, programPath('nsenter'), `--net=${this.#netOf(host)}`, '--']
  }

  /** Runs a command in a host's network. @returns its output */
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

  /**
   * Cuts one direction: the host receives nothing, but its own packets still arrive at the
   * others.
   */
  async deafen(host: number, cables = this.#cables): Promise<void> {
    await this.#onBridge(cables.map(cable => `${this.#delivery(cable, host, 'off')} fdb_flush`))
  }

  async undeafen(host: number, cables = this.#cables): Promise<void> {
    await this.#onBridge(cables.map(cable => this.#delivery(cable, host, 'on')))
  }

  /** Lets no packet pass between these hosts, not even ARP. Each still reaches all others. An empty list heals. */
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

  /** The hardware address of a host's cable `data`. */
  mac(host: number): string {
    return macOf('data', host)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#namespace[Symbol.asyncDispose]()
    // The network and its cable end with the last process, unless open connections keep them for
    // a while.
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
   * Lines that make a host: a network namespace, kept by a file, and its cables to the bridges.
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
        'echo 1 > /proc/sys/net/ipv4/tcp_orphan_retries', // or connections of killed processes keep the network for minutes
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
   * Lines that run inside a host. Neighbours are entered by hand, so that a healed cable works
   * at once.
   */
  #insideLines(host: number): string[] {
    const neighbours = this.#hosts.filter(other => other !== host)
    return [
      'echo 0 > /proc/sys/net/ipv4/conf/all/rp_filter', // gossip arrives on one interface, and responses leave on another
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

  /** The name of the client cable's end in the test's own network. */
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

/** A line for the shell that does nothing on a machine without IPv6. */
function withIpv6(line: string): string {
  return `if grep -qs 0 /proc/sys/net/ipv6/conf/default/disable_ipv6; then ${line}; fi`
}

/** A locally administered address for each cable and host. */
function macOf(bridge: Bridge, host: number): string {
  return `02:77:00:00:0${BRIDGES.indexOf(bridge)}:${host.toString(16).padStart(2, '0')}`
}
