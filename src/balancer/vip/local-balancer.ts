/**
 * Models this load balancer: its health, and the election for each of its virtual IPs. It does no I/O.
 * The agent and the simulator both feed it facts and reports, and apply its decisions.
 */
import { Election, type SavedElectionState } from './election.ts'
import { type HealthFacts, HealthMeter } from './health.ts'
import { type BalancerMembers, OtherBalancers } from './other-balancers.ts'
import { findClosedPorts } from './port-checks.ts'
import {
  OTHERS_MAX,
  type PortReport,
  type Report,
  type BalancerState,
  type VipReport,
} from './report.ts'
import type { Partition } from './partition.ts'
import type { AddressProblem, AddressStatus, VipParticipant } from './status.ts'
import type { AddressFacts, ElectionView, WantedVip } from './view.ts'

/** The input of one pass. */
export interface VipFacts {
  readonly health: HealthFacts
  readonly members: BalancerMembers
  /** True if this node is configured to join a cluster, but hasn't found another member yet. */
  readonly isJoining: boolean
  readonly learningFrom: ElectionView['learningFrom']
  readonly failover: ElectionView['failover']
  /** The virtual IPs in the agent's configuration. */
  readonly configured: readonly string[]
  /** The observed state of each virtual IP that was registered with `joinElection`. */
  readonly addresses: ReadonlyMap<string, AddressFacts>
  readonly ports?: PortReport
  readonly split?: Partition | undefined
}

/** A gossip message that tells the nodes in `to` that this load balancer is active for `ips`. */
export interface GossipClaim {
  readonly to: readonly string[]
  readonly ips: readonly string[]
}

/**
 * The longest time that a newly started agent waits for the other load balancers' reports. The wait is
 * longer with `failover.hook`, because an ARP probe then can't reveal that another load balancer holds
 * the address.
 */
const START_MS_MAX = { arp: 5_000, hook: 30_000 }
export const GOSSIP_CLAIM_EVERY_MS = 500

export class LocalBalancer {
  readonly others: OtherBalancers
  readonly #elections = new Map<string, Election>()
  readonly #meter = new HealthMeter()
  #self: BalancerState
  #ports: PortReport | undefined
  #startedAtMs: number
  #isStarting = true
  #isLeaving = false
  #isHurried = false
  #claimedAtMs = -Infinity

  /**
   * @param savedReports the other load balancers' reports, as saved by the previous agent on this host
   */
  constructor(node: string, savedReports: readonly Report[], nowMs: number) {
    this.others = new OtherBalancers(savedReports, nowMs)
    this.#self = { node, health: 'down', livePools: 0 }
    this.#startedAtMs = nowMs
  }

  get isLeaving(): boolean {
    return this.#isLeaving
  }

  /** True while this agent may not have received a report from every load balancer yet. */
  get isStarting(): boolean {
    return this.#isStarting
  }

  /**
   * True if other load balancers find this host's main public port closed. That is the HTTPS port if
   * there is one, and otherwise the HTTP port.
   */
  get isUnreachable(): boolean {
    const { httpPort, httpsPort = httpPort } = this.#ports ?? {}
    return this.#listClosedPorts().some(port => port === httpsPort)
  }

  /** Starts taking part in the election for a virtual IP. */
  joinElection(ip: string, saved: SavedElectionState | undefined, nowMs: number): Election {
    if (this.#elections.size === 0) [this.#isStarting, this.#startedAtMs] = [true, nowMs]
    const election = new Election(ip, saved, nowMs)
    this.#elections.set(ip, election)
    return election
  }

  /**
   * Starts moving all virtual IPs to other load balancers. From now on, this load balancer becomes
   * active only if no other one can.
   */
  beginLeaving(): void {
    this.#isLeaving = true
  }

  /**
   * Allows the virtual IPs to move to any load balancer from now on, even to one that can reach fewer
   * servers.
   */
  acceptAnySuccessor(): void {
    this.#isHurried = true
  }

  /**
   * Runs one pass, and returns the desired state of each virtual IP. If a virtual IP is missing from
   * the result, it is no longer in use, and the host must release it.
   */
  decide(facts: VipFacts, nowMs: number): Map<string, WantedVip> {
    this.others.updateMembers(facts.members, nowMs)
    this.#ports = facts.ports
    this.#updateStartupState(facts, nowMs)
    const canServe = this.#updateHealth(facts, nowMs)
    const wanted = new Map<string, WantedVip>()
    for (const [ip, address] of facts.addresses) {
      const election = this.#elections.get(ip)
      if (election === undefined) continue
      const view = { canServe, ...address, ...this.#buildElectionView(ip, facts, nowMs) }
      const decided = election.decide(view, nowMs)
      // A virtual IP that was removed from the configuration is kept until its planned move has
      // finished.
      const isMoving = election.isMovingAway(nowMs) || election.isFinishingConnections(nowMs)
      if (!view.isRemoved || view.isStarting || isMoving) wanted.set(ip, decided)
      else this.#elections.delete(ip)
    }
    return wanted
  }

  report(nowMs: number): Omit<Report, 'version'> {
    const addresses = [...this.#elections.values()].map(own => own.report(nowMs))
    return {
      ...this.#self,
      addresses,
      ports: this.#ports,
      reached: this.others.listRespondingNodes(nowMs),
    }
  }

  /**
   * Returns the claim to gossip now, or undefined if none is due. The claim lets two active load
   * balancers notice each other when their direct reports don't get through. Gossip can still arrive in
   * that case, because other members relay it.
   */
  nextGossipClaim(nowMs: number): GossipClaim | undefined {
    const to = this.others.listSilentNodes(nowMs).slice(0, OTHERS_MAX)
    const ips = [...this.#elections.values()].flatMap(({ ip, isActive }) => (isActive ? ip : []))
    const isDue = !this.#isStarting && nowMs - this.#claimedAtMs >= GOSSIP_CLAIM_EVERY_MS
    if (!isDue || to.length === 0 || ips.length === 0) return undefined
    this.#claimedAtMs = nowMs
    return { to, ips }
  }

  status(nowMs: number): AddressStatus[] {
    return [...this.#elections.values()].map(election => {
      const active = election.active.names
      const all = this.#listParticipants(election, nowMs).filter(
        ({ node, isFresh }) => isFresh || active.includes(node) || this.others.isMember(node),
      )
      const movingTo = all.find(({ node }) => active.includes(node))?.offer?.to
      const balancers = all.map(toParticipant).sort((a, b) => (a.name < b.name ? -1 : 1))
      return { ip: election.ip, active, movingTo, balancers }
    })
  }

  /**
   * Lists all problems of one virtual IP.
   * @param onHost the problems that were found on this host, for example that another machine is using
   *   the virtual IP
   */
  listProblems(election: Election, onHost: readonly AddressProblem[], nowMs: number): AddressProblem[] {
    const { ip } = election
    const isStarting = this.#isStarting || nowMs - this.#startedAtMs < START_MS_MAX.arp
    // Don't report problems on this host during startup. If another machine seems to be using the
    // virtual IP, that may just be a load balancer that hasn't sent its report yet.
    const hostProblems = isStarting ? [] : onHost
    const all = this.#listParticipants(election, nowMs)
    const { role } = election.report(nowMs)
    const silent = all.filter(({ isFresh }) => !isFresh)
    // There are two cases in which an active load balancer may exist although this one has no report
    // from it. If this host's link is down (role `fault`), it receives neither VRRP packets nor
    // reports. And after a network partition, a standby receives VRRP packets before the agents
    // reconnect.
    const hasIncompleteView =
      (role === 'fault' && silent.some(({ node }) => this.others.isMember(node))) ||
      (role === 'standby' && silent.length > 0)
    const mayHaveUnseenBalancers =
      isStarting || hasIncompleteView || hostProblems.some(({ code }) => code === 'vip-taken')
    const [active] = election.active.names
    const blocked = all.flatMap(({ node: balancer, isDeaf, isFresh }) =>
      isDeaf && isFresh && active !== undefined
        ? ({ code: 'vip-vrrp-blocked', ip, balancer, active } as const)
        : [],
    )
    return [...election.active.problems(mayHaveUnseenBalancers, nowMs), ...hostProblems, ...blocked]
  }

  /**
   * Returns a problem for each load balancer on which a planned move would break connections. Moving
   * the virtual IP with `failover.hook` also breaks connections, but that isn't reported because the
   * operator chose it.
   */
  listMoveObstacles(nowMs: number): AddressProblem[] {
    return [this.#self, ...this.others.freshReports(nowMs)].flatMap(({ node: balancer, obstacle }) =>
      obstacle === undefined || obstacle === 'hook'
        ? []
        : ({ code: 'vip-move-breaks', balancer, obstacle } as const),
    )
  }

  portProblems(nowMs: number): AddressProblem[] {
    const ports = this.#listClosedPorts({ withLost: true })
    if (ports.length === 0) return []
    return [{ code: 'vip-port-closed', source: this.report(nowMs).addresses[0]?.source, ports }]
  }

  /**
   * Lists this host's public ports that other load balancers found closed. The last report of a load
   * balancer that has gone silent counts too.
   */
  #listClosedPorts({ withLost = false } = {}): number[] {
    return findClosedPorts(
      this.#self.node,
      this.others.reports().filter(({ node }) => this.others.isMember(node)),
      withLost,
    )
  }

  #updateStartupState({ failover, isJoining, members }: VipFacts, nowMs: number): void {
    const hasHook = failover.hook !== null
    const mayMissSome = isJoining || (hasHook && members.size === 0)
    const hasHeardAll = !mayMissSome && this.others.haveAllAnswered()
    this.#isStarting &&=
      !hasHeardAll && nowMs - this.#startedAtMs < START_MS_MAX[hasHook ? 'hook' : 'arp']
  }

  /**
   * Measures this load balancer's health, and stores it in `#self`.
   * @returns true if this load balancer can serve traffic
   */
  #updateHealth(facts: VipFacts, nowMs: number): boolean {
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

  #buildElectionView(ip: string, { configured, learningFrom, failover }: VipFacts, nowMs: number) {
    const isRemoved = !configured.includes(ip)
    return {
      self: this.#self,
      others: this.others.listForAddress(ip, nowMs),
      gossipClaims: this.others.listGossipClaims(ip),
      isStarting: this.#isStarting,
      isRemoved,
      isLeaving: this.#isLeaving || isRemoved,
      isHurried: this.#isHurried,
      learningFrom,
      failover,
    }
  }

  #listParticipants(election: Election, nowMs: number): ReportedBalancer[] {
    const own = { ...this.#self, ...election.report(nowMs), isFresh: true }
    return [own, ...this.others.listForAddress(election.ip, nowMs)]
  }
}

type ReportedBalancer = BalancerState & VipReport & { readonly isFresh: boolean }

function toParticipant(balancer: ReportedBalancer): VipParticipant {
  const { node: name, role, health, isFresh, isDraining, connections, oldestMs, obstacle } = balancer
  return { name, role, health, isSilent: !isFresh, isDraining, connections, oldestMs, obstacle }
}

/**
 * Converts a report or saved state to JSON that can be compared to detect changes. Fields whose names
 * end in `Ms` are omitted, because they change constantly.
 */
export function toJsonWithoutDurations(value: unknown): string {
  return JSON.stringify(value, (key, field: unknown) => (key.endsWith('Ms') ? undefined : field))
}
