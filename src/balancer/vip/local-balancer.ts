/**
 * This balancer, with its health and the elections of all its addresses. Pure: the agent and the simulator both
 * give it facts and reports, and carry out what it wants.
 */
import { Election, type Memory } from './election.ts'
import { type HealthFacts, HealthMeter } from './health.ts'
import { type BalancerMembers, OtherBalancers } from './other-balancers.ts'
import { closedPortsOf } from './port-checks.ts'
import { OTHERS_MAX, type PortReport, type Report, type Standing, type VipReport } from './report.ts'
import type { Split } from './split.ts'
import type { AddressProblem, AddressStatus, Participant } from './status.ts'
import type { AddressFacts, ElectionView, WantedVip } from './view.ts'

/** The input of one pass. */
export interface VipFacts {
  readonly health: HealthFacts
  readonly members: BalancerMembers
  /** True if this node wants to join a cluster, and has found no member yet. */
  readonly isJoining: boolean
  readonly learningFrom: ElectionView['learningFrom']
  readonly failover: ElectionView['failover']
  /** The addresses in the configuration. */
  readonly configured: readonly string[]
  /** The facts about each address that was added. */
  readonly addresses: ReadonlyMap<string, AddressFacts>
  readonly ports?: PortReport
  readonly split?: Split | undefined
}

/** A claim to send by gossip: this balancer is active for `ips`. */
export interface GossipClaim {
  readonly to: readonly string[]
  readonly ips: readonly string[]
}

/**
 * The longest time that a new agent waits for the reports of the other balancers. It is longer with
 * `failover.hook`, because then no ARP probe can find out that another balancer holds the address.
 */
const START_MS_MAX = { arp: 5_000, hook: 30_000 }
export const GOSSIP_CLAIM_EVERY_MS = 500

export class LocalBalancer {
  readonly others: OtherBalancers
  readonly #elections = new Map<string, Election>()
  readonly #meter = new HealthMeter()
  #self: Standing
  #ports: PortReport | undefined
  #startedAtMs: number
  #isStarting = true
  #isLeaving = false
  #isHurried = false
  #claimedAtMs = -Infinity

  /** @param savedReports the reports that the previous agent on this host had */
  constructor(node: string, savedReports: readonly Report[], nowMs: number) {
    this.others = new OtherBalancers(savedReports, nowMs)
    this.#self = { node, health: 'down', livePools: 0 }
    this.#startedAtMs = nowMs
  }

  get isLeaving(): boolean {
    return this.#isLeaving
  }

  /** True while this agent may not have heard of all balancers yet. */
  get isStarting(): boolean {
    return this.#isStarting
  }

  /** True if the port is closed that most visitors need. */
  get isUnreachable(): boolean {
    const { httpPort, httpsPort = httpPort } = this.#ports ?? {}
    return this.#closedPorts().some(port => port === httpsPort)
  }

  /** Begins to share an address. */
  add(ip: string, saved: Memory | undefined, nowMs: number): Election {
    if (this.#elections.size === 0) [this.#isStarting, this.#startedAtMs] = [true, nowMs]
    const election = new Election(ip, saved, nowMs)
    this.#elections.set(ip, election)
    return election
  }

  /** Begins to hand all addresses over. From now on, this balancer becomes active only if no other one can. */
  leave(): void {
    this.#isLeaving = true
  }

  /** From now on, the addresses may move to any balancer, even to one that reaches fewer servers. */
  hurry(): void {
    this.#isHurried = true
  }

  /** Makes one pass. An address that is missing in the result is no longer shared, and the host must release it. */
  decide(facts: VipFacts, nowMs: number): Map<string, WantedVip> {
    this.others.follow(facts.members, nowMs)
    this.#ports = facts.ports
    this.#followStart(facts, nowMs)
    const canServe = this.#measure(facts, nowMs)
    const wanted = new Map<string, WantedVip>()
    for (const [ip, address] of facts.addresses) {
      const election = this.#elections.get(ip)
      if (election === undefined) continue
      const view = { canServe, ...address, ...this.#viewOf(ip, facts, nowMs) }
      const decided = election.decide(view, nowMs)
      // An address that has left the configuration stays until its planned move has ended.
      const isMoving = election.isMovingAway(nowMs) || election.isFinishing(nowMs)
      if (!view.isRemoved || view.isStarting || isMoving) wanted.set(ip, decided)
      else this.#elections.delete(ip)
    }
    return wanted
  }

  report(nowMs: number): Omit<Report, 'version'> {
    const addresses = [...this.#elections.values()].map(own => own.report(nowMs))
    return { ...this.#self, addresses, ports: this.#ports, reached: this.others.reached(nowMs) }
  }

  /**
   * Returns the claim to gossip now, if one is due. The claim lets two active balancers notice each
   * other when their reports do not get through. Gossip still arrives, because other members pass it on.
   */
  nextGossipClaim(nowMs: number): GossipClaim | undefined {
    const to = this.others.silent(nowMs).slice(0, OTHERS_MAX)
    const ips = [...this.#elections.values()].flatMap(({ ip, isActive }) => (isActive ? ip : []))
    const isDue = !this.#isStarting && nowMs - this.#claimedAtMs >= GOSSIP_CLAIM_EVERY_MS
    if (!isDue || to.length === 0 || ips.length === 0) return undefined
    this.#claimedAtMs = nowMs
    return { to, ips }
  }

  status(nowMs: number): AddressStatus[] {
    return [...this.#elections.values()].map(election => {
      const active = election.active.names
      const all = this.#participantsOf(election, nowMs).filter(
        ({ node, isFresh }) => isFresh || active.includes(node) || this.others.isMember(node),
      )
      const movingTo = all.find(({ node }) => active.includes(node))?.offer?.to
      const balancers = all.map(toParticipant).sort((a, b) => (a.name < b.name ? -1 : 1))
      return { ip: election.ip, active, movingTo, balancers }
    })
  }

  /**
   * Returns all problems of one address.
   * @param onHost the problems that were found on this host, for example that another machine has the
   *   address
   */
  problemsOf(election: Election, onHost: readonly AddressProblem[], nowMs: number): AddressProblem[] {
    const { ip } = election
    const isStarting = this.#isStarting || nowMs - this.#startedAtMs < START_MS_MAX.arp
    const own = isStarting ? [] : onHost // the owner may be a balancer that has not answered yet
    const all = this.#participantsOf(election, nowMs)
    const { role } = election.report(nowMs)
    const silent = all.filter(({ isFresh }) => !isFresh)
    // Without its cable, this balancer hears neither VRRP nor the agent of the active one.
    // After a split, a backup hears the active balancer by VRRP before their agents meet.
    const isBlind =
      (role === 'fault' && silent.some(({ node }) => this.others.isMember(node))) ||
      (role === 'standby' && silent.length > 0)
    const mayMissOne = isStarting || isBlind || own.some(({ code }) => code === 'vip-taken')
    const [active] = election.active.names
    const blocked = all.flatMap(({ node: balancer, isDeaf, isFresh }) =>
      isDeaf && isFresh && active !== undefined
        ? ({ code: 'vip-vrrp-blocked', ip, balancer, active } as const)
        : [],
    )
    return [...election.active.problems(mayMissOne, nowMs), ...own, ...blocked]
  }

  /**
   * Returns a problem for each balancer on which a planned move would break connections. The obstacle
   * `hook` is left out, because the operator has chosen it.
   */
  obstacles(nowMs: number): AddressProblem[] {
    return [this.#self, ...this.others.freshReports(nowMs)].flatMap(({ node: balancer, obstacle }) =>
      obstacle === undefined || obstacle === 'hook'
        ? []
        : ({ code: 'vip-move-breaks', balancer, obstacle } as const),
    )
  }

  portProblems(nowMs: number): AddressProblem[] {
    const ports = this.#closedPorts({ withLost: true })
    if (ports.length === 0) return []
    return [{ code: 'vip-port-closed', source: this.report(nowMs).addresses[0]?.source, ports }]
  }

  /** The last word of a silent balancer counts, too. */
  #closedPorts({ withLost = false } = {}): number[] {
    return closedPortsOf(
      this.#self.node,
      this.others.reports().filter(({ node }) => this.others.isMember(node)),
      withLost,
    )
  }

  #followStart({ failover, isJoining, members }: VipFacts, nowMs: number): void {
    const hasHook = failover.hook !== null
    const mayMissSome = isJoining || (hasHook && members.size === 0)
    const hasHeardAll = !mayMissSome && this.others.haveAllAnswered()
    this.#isStarting &&=
      !hasHeardAll && nowMs - this.#startedAtMs < START_MS_MAX[hasHook ? 'hook' : 'arp']
  }

  /** @returns true if this balancer can serve */
  #measure(facts: VipFacts, nowMs: number): boolean {
    const sharing = this.others.freshReports(nowMs).filter(({ addresses }) => addresses.length > 0)
    const livePoolsElsewhere = Math.max(0, ...sharing.map(({ livePools }) => livePools))
    const withData = Math.min(facts.health.livePools, facts.split?.found?.livePools ?? Infinity)
    const [obstacle] = [...facts.addresses.values()].flatMap(address => address.obstacle ?? [])
    const doesMoveBreak = obstacle !== undefined
    const { health, livePools, canServe } = this.#meter.measure(
      { ...facts.health, livePools: withData, isUnreachable: this.isUnreachable, doesMoveBreak },
      this.#isLeaving,
      livePoolsElsewhere,
      nowMs,
    )
    this.#self = { node: this.#self.node, health, livePools, obstacle }
    return canServe
  }

  #viewOf(ip: string, { configured, learningFrom, failover }: VipFacts, nowMs: number) {
    const isRemoved = !configured.includes(ip)
    return {
      self: this.#self,
      others: this.others.of(ip, nowMs),
      gossipClaims: this.others.gossipClaimsFor(ip),
      isStarting: this.#isStarting,
      isRemoved,
      isLeaving: this.#isLeaving || isRemoved,
      isHurried: this.#isHurried,
      learningFrom,
      failover,
    }
  }

  #participantsOf(election: Election, nowMs: number): Reported[] {
    const own = { ...this.#self, ...election.report(nowMs), isFresh: true }
    return [own, ...this.others.of(election.ip, nowMs)]
  }
}

type Reported = Standing & VipReport & { readonly isFresh: boolean }

function toParticipant(balancer: Reported): Participant {
  const { node: name, role, health, isFresh, isDraining, connections, oldestMs, obstacle } = balancer
  return { name, role, health, isSilent: !isFresh, isDraining, connections, oldestMs, obstacle }
}

/**
 * Converts a report or a saved state to JSON, in order to detect changes. Fields that end in `Ms` are
 * left out, because they change all the time.
 */
export function withoutDurations(value: unknown): string {
  return JSON.stringify(value, (key, field: unknown) => (key.endsWith('Ms') ? undefined : field))
}
