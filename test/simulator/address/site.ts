/**
 * Simulates load balancers on one LAN, their view of the cluster, and clients with open connections.
 */
import { type Random, seededRandom } from '../../../src/base/tools/index.ts'
import type { Election, Report } from '../../../src/balancer/vip/index.ts'
import { VirtualClock } from '../virtual-clock.ts'
import { Host, IP, type Lan } from './host.ts'

/**
 * The kinds of traffic between load balancers that a firewall can block. Gossip isn't affected, because
 * it can travel through other members.
 */
export type Way = 'vrrp' | 'reports'

interface Connection {
  readonly host: Host
  readonly endsAtMs: number
  isBroken: boolean
}

/** The cluster declares an unresponsive member failed after this time. */
const FAILED_AFTER_MS = 4_000
const LOOK_EVERY_MS = 10
const CONNECTION_MS_MAX = 6_000

export class Site implements Lan {
  readonly clock = new VirtualClock()
  readonly random: Random
  readonly hosts: readonly Host[]
  /** The kinds of traffic that are currently blocked between all load balancers. */
  readonly closed = new Set<Way>()
  /** The fraction of status reports that are lost. */
  reportLoss = 0
  brokenConnections = 0
  /** How many times the clients' traffic has moved to another load balancer. */
  moves = 0
  readonly violations: string[] = []
  /** The load balancer that the clients' ARP cache points to. */
  visited: Host | undefined
  readonly #print: ((line: string) => void) | undefined
  #connections: Connection[] = []
  /** Maps each host to the last time at which its agent could gossip. */
  readonly #gossipedAtMs = new Map<Host, number>()

  constructor(seed: number, balancers?: number, print?: (line: string) => void) {
    this.random = seededRandom(seed)
    this.#print = print
    const length = balancers ?? 2 + this.random.below(3)
    this.hosts = Array.from({ length }, (_, index) => new Host(index + 1, this))
    for (const host of this.hosts) this.clock.after(this.random.below(2_000), () => host.boot())
    this.#look()
  }

  /** Returns the load balancers that have the virtual IP on their interface. */
  active(): Host[] {
    return this.hosts.filter(host => host.hasAddress)
  }

  /** Returns the load balancers that this host's agent considers active. */
  activeSeenBy({ agent }: Host): readonly string[] | undefined {
    return agent?.election.active.names
  }

  /** Opens a client connection, if the load balancer in the clients' ARP cache can serve requests. */
  openConnection(lifeMs: number): void {
    const { visited: host, clock } = this
    if (host?.canServe)
      this.#connections.push({ host, endsAtMs: clock.nowMs() + lifeMs, isBroken: false })
  }

  say(line: string): void {
    this.#print?.(`${(this.clock.nowMs() / 1_000).toFixed(3)} s: ${line}`)
  }

  membersSeenBy(host: Host): Map<string, 'alive' | 'failed' | 'left'> {
    const stateOf = (other: Host) => {
      if (other.hasLeft) return 'left'
      return this.#hasFailed(other) || this.isAlone(host) ? 'failed' : 'alive'
    }
    const known = this.hosts.filter(other => other !== host && this.#gossipedAtMs.has(other))
    return new Map(known.map(other => [other.name, stateOf(other)]))
  }

  isAlone(host: Host): boolean {
    return !host.hasCable && this.#hasFailed(host)
  }

  isAnswered(host: Host): boolean {
    const isSplit = this.closed.has('vrrp') && this.closed.has('reports')
    return !isSplit && host.hasCable && this.active().some(other => other !== host && other.hasCable)
  }

  connectionsOf(host: Host): number {
    return this.#connections.filter(connection => connection.host === host).length
  }

  sendVrrp(from: Host, toSource: string, priority: number): void {
    const to = this.hosts.find(host => host !== from && host.source === toSource)
    if (to !== undefined && this.#passes('vrrp', from, to))
      to.after(1, () => to.keepalived?.receive(from.source, priority))
  }

  /** Real reports are sent over TCP, so the delay is constant to keep them in order. */
  sendReport(from: Host, report: Report): void {
    for (const to of this.hosts) {
      if (to === from || !this.#passes('reports', from, to)) continue
      if (this.random.float() < this.reportLoss) continue
      this.clock.after(5, () => {
        if (to.power === 'on' && to.agent?.balancer.others.receiveReport(report, this.clock.nowMs()))
          to.pass()
      })
    }
  }

  sendClaim(from: Host, names: readonly string[]): void {
    const receivers = this.hosts.filter(
      to => from.hasCable && to.isReachable && names.includes(to.name),
    )
    for (const to of receivers)
      to.after(this.random.below(400), () =>
        to.agent?.balancer.others.receiveGossipClaim(from.name, [IP], this.clock.nowMs()),
      )
  }

  announce(host: Host): void {
    if (!host.hasCable || this.visited === host) return
    this.visited = host
    this.moves++
    this.say(`the visitors go to ${host.name}`)
    this.#findBroken()
  }

  /**
   * Records a violation if a load balancer transfers the virtual IP to a third one while it is still
   * forwarding open connections to the previous one. This only applies while all load balancers can
   * serve requests and no traffic is blocked.
   */
  onTransfer(from: Host, { to, cause }: NonNullable<Election['transfer']>): void {
    this.say(`${from.name} transfers the address to ${to} (${cause})`)
    const former = this.#connections.find(
      ({ host, isBroken }) => !isBroken && host.name === from.forwardsTo && host.name !== to,
    )?.host
    const isFormerAlive = former !== undefined && !this.#hasFailed(former)
    if (isFormerAlive && this.hosts.every(host => host.canServe) && this.closed.size === 0)
      this.violations.push(`a move to ${to} began while ${former.name} still had connections`)
  }

  #passes(way: Way, from: Host, to: Host): boolean {
    return from.hasCable && to.isReachable && !this.closed.has(way)
  }

  #hasFailed(host: Host): boolean {
    return this.clock.nowMs() - (this.#gossipedAtMs.get(host) ?? 0) > FAILED_AFTER_MS
  }

  #look(): void {
    const nowMs = this.clock.nowMs()
    for (const host of this.hosts)
      if (host.agent !== undefined && host.isReachable) this.#gossipedAtMs.set(host, nowMs)
    this.#connections = this.#connections.filter(({ endsAtMs }) => endsAtMs > nowMs)
    this.#findBroken()
    if (this.random.below(10) === 0) this.openConnection(this.random.below(CONNECTION_MS_MAX))
    this.clock.after(LOOK_EVERY_MS, () => this.#look())
  }

  /**
   * Marks a connection as broken if its packets no longer reach HAProxy on its load balancer. That load
   * balancer still counts the connection until the time when it would have ended.
   */
  #findBroken(): void {
    const { visited } = this
    const before = this.brokenConnections
    for (const connection of this.#connections) {
      const { host, isBroken } = connection
      const isRouted = visited === host || (visited?.isReachable && visited.forwardsTo === host.name)
      if (isBroken || (isRouted && host.isReachable && host.haproxy !== 'down')) continue
      connection.isBroken = true
      this.brokenConnections++
    }
    if (this.brokenConnections > before)
      this.say(`connections break: ${this.brokenConnections - before}`)
  }
}
