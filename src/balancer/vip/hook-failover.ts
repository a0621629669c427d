/**
 * The failover rules for one address that `failover.hook` moves (docs/decisions/0075). Both the agent
 * and the simulator run this code.
 *
 * A network partition splits the hosts into two groups, called sides. Each side may think that the
 * other is dead, so both can have an active load balancer. Each of them calls the hook once, and only
 * for the domains that its side can serve. The one whose side can serve more domains keeps repeating
 * its call, so the traffic ends up there.
 */
import type { Election } from './election.ts'
import { FailoverHook, type HookDeps, type HookInput } from './hook.ts'
import type { LocalBalancer } from './local-balancer.ts'
import type { OtherBalancer } from './report.ts'
import { ReportedVrrp } from './reported-vrrp.ts'
import { DNS } from './schema.ts'
import type { PartitionFindings, Partition } from './partition.ts'
import type { TrafficTakeover, HookAlert, MoveCause } from './status.ts'
import type { AddressFacts, WantedVip } from './view.ts'

export interface HookFailoverDeps extends Omit<HookDeps, 'onEnd'> {
  readonly node: { readonly name: string }
  readonly balancer: Pick<LocalBalancer, 'others' | 'isStarting' | 'isUnreachable'>
  /** Requests another pass of the control loop. */
  readonly wake: () => void
  readonly onArrival: (arrival: TrafficTakeover) => void
}

/** The time allowed for a hosting or DNS provider to propagate a change after the hook has exited. */
export const PROPAGATION_MS = 10_000
/**
 * If a load balancer's agent sends no reports, its HAProxy may still respond to probes. The load
 * balancer is considered dead once HAProxy has also stopped responding for this long.
 */
const DEAD_AFTER_MS = 3_000

export class HookFailover {
  readonly hook: FailoverHook
  readonly #election: Election
  readonly #deps: HookFailoverDeps
  readonly #vrrp: ReportedVrrp
  #wanted: WantedVip | undefined
  #partition: Partition | undefined
  /**
   * Everything that the hook can direct to this load balancer: the address, plus all domains if
   * failover uses DNS.
   */
  #allNames: readonly string[] = []
  /** The entries of `#allNames` that may currently point to another load balancer. */
  #routedElsewhere: {
    readonly names: readonly string[]
    readonly from?: string | undefined
    readonly cause?: MoveCause
  } = { names: [] }
  /**
   * The domains, or the address, that still point to a load balancer that may be dead, but that this
   * load balancer doesn't take over, for example because it can't serve them.
   */
  #withheld: readonly string[] = []
  /**
   * Set if an operator moved the address to this load balancer. It is cleared when the set of
   * unresponsive load balancers changes, or when another load balancer reports that it is active.
   */
  #operatorMove: { readonly isForced: boolean } | undefined
  #answeredAtMs: number | undefined
  #hasLastWord = false

  constructor(election: Election, deps: HookFailoverDeps) {
    this.#election = election
    this.#deps = deps
    this.#vrrp = new ReportedVrrp(deps.node.name, election.isActive, deps.clock.nowMs())
    this.hook = new FailoverHook({ ...deps, onEnd: names => this.#handleCompletedCall(names) })
  }

  /**
   * Returns the current state of the address, as input for the election.
   * @param ttlMs how long clients cache a DNS record
   */
  observe(source: string | undefined, ttlMs: number, nowMs: number): AddressFacts {
    const { forwardTo } = this.#wanted ?? {}
    const { ip } = this.#election
    const isDns = ip === DNS
    const haveClientsMoved = this.#deps.balancer.others
      .listForAddress(ip, nowMs)
      .some(
        ({ isFresh, active }) =>
          isFresh && (active?.routedForMs ?? -1) >= PROPAGATION_MS + (isDns ? ttlMs : 0),
      )
    return {
      vrrp: this.#vrrp.facts,
      hasAddress: this.#vrrp.hasAddress,
      source,
      hasSource: true,
      isUnanswered: true, // ARP responses on a provider's network aren't reliable
      // Forwarding packets to the other load balancer keeps existing connections alive. If the hook
      // changes DNS records, those connections keep going to the old IP address anyway, so report that
      // forwarding works. With a floating IP it doesn't work, because the hosting provider would drop
      // the forwarded packets.
      forwarding: forwardTo && { to: forwardTo.node, works: isDns },
      counted: haveClientsMoved ? { open: 0, atMs: nowMs } : undefined,
      oldestSinceMs: undefined,
      obstacle: isDns ? undefined : 'hook',
      routedSinceMs: this.hook.routedSinceMs,
      hasLastWord: this.#hasLastWord,
    }
  }

  /**
   * Applies the election's decision, and calls the hook if a call is due.
   * @param input undefined if the hook must not run
   */
  apply(
    wanted: WantedVip,
    partition: Partition | undefined,
    input: HookInput | undefined,
    nowMs: number,
  ): void {
    const { balancer, clock, wake } = this.#deps
    const { ip, isActive } = this.#election
    const others = balancer.others.listForAddress(ip, nowMs)
    const rival = others.find(({ isFresh, role }) => isFresh && role === 'active')
    this.#allNames = ip === DNS ? [ip, ...(input?.domains ?? [])] : [ip]
    this.#trackPartition(partition)
    this.#trackTrafficLocation(rival)
    const former = this.#findSilentPredecessor(others)
    const claimed = this.#mustLeaveTrafficWith(former)
      ? []
      : this.#listServableIpAndDomains(this.#operatorMove?.isForced)
    const hasChanged = this.#vrrp.advanceState(
      wanted,
      others,
      former !== undefined && !claimed?.length,
      nowMs,
    )
    if (hasChanged || wanted.forwardTo?.node !== this.#wanted?.forwardTo?.node) clock.after(0, wake)
    this.#wanted = wanted
    const found = this.#isPartitioned ? partition?.found : undefined
    const unansweredAtMs = found?.answering.length === 0 ? found.atMs : undefined
    const mayBeDead = former !== undefined && unansweredAtMs !== undefined
    this.#withheld = mayBeDead
      ? this.#routedElsewhere.names.filter(name => !claimed?.includes(name))
      : []
    if (input === undefined) return
    const isContested = isActive && (balancer.isStarting || rival !== undefined)
    if (isContested) this.hook.forgetCalls()
    this.hook.callIfDue(input, {
      isActive,
      isPartitioned: this.#isPartitioned,
      claimed: isContested ? undefined : claimed,
      repeated: found === undefined ? this.#allNames : this.#listNamesForRepeatedCalls(found),
      unansweredAtMs,
    })
  }

  /**
   * Returns the domains that `takeOver` would not move to this load balancer. Returns undefined if `takeOver`
   * would move nothing at all.
   */
  listDomainsTakeoverWouldSkip(isForced: boolean): string[] | undefined {
    const claimed = this.#listServableIpAndDomains(isForced)
    return claimed?.length ? this.#allNames.filter(name => !claimed.includes(name)) : undefined
  }

  /**
   * Makes the hook run now to direct the traffic to this load balancer, even if the traffic should
   * already be arriving here.
   * @param isForced if true, also takes over the domains that this load balancer cannot serve
   */
  takeOver(isForced: boolean): void {
    this.#operatorMove = { isForced }
    this.#routedElsewhere = { names: this.#allNames, cause: 'operator' }
    this.hook.restartCalls()
  }

  alerts(): HookAlert[] {
    const { ip, isActive } = this.#election
    const { problem: detail } = this.hook
    const isMoving = isActive && this.#routedElsewhere.names.includes(ip)
    const names = this.#omitDnsPlaceholder(this.#withheld)
    return [
      ...(detail === undefined
        ? []
        : [{ code: 'failover-hook-fails', ip, isActive, isMoving, detail } as const]),
      ...(names.length === 0
        ? []
        : [
            {
              code: 'failover-withheld',
              names,
              isUnreachable: this.#deps.balancer.isUnreachable,
            } as const,
          ]),
    ]
  }

  get #isPartitioned(): boolean {
    return (this.#partition?.silent.length ?? 0) > 0
  }

  #trackPartition(partition: Partition | undefined): void {
    if (partition?.silent.join() !== this.#partition?.silent.join())
      this.#operatorMove = this.#answeredAtMs = undefined
    this.#partition = partition
    const found = partition?.found
    if (found?.answering.length) this.#answeredAtMs = found.atMs
    if (found === undefined || found.atMs - (this.#answeredAtMs ?? Infinity) < DEAD_AFTER_MS) return
    const wasRouted = (this.hook.routedSinceMs ?? Infinity) < (this.#answeredAtMs ?? 0)
    this.#answeredAtMs = undefined
    if (!wasRouted) return
    // The other load balancer may have taken over the traffic before it died, so call the hook again.
    this.hook.forgetCalls()
    if (found.lacking.length > 0)
      this.#routedElsewhere = { names: this.#allNames, from: partition?.silent[0], cause: 'failover' }
  }

  #trackTrafficLocation(rival: OtherBalancer | undefined): void {
    const { isActive, active } = this.#election
    const routedAtMs =
      rival === undefined ? -Infinity : rival.heardAtMs - (rival.active?.routedForMs ?? Infinity)
    if (rival !== undefined) this.#operatorMove = undefined
    if (!isActive && active.last !== undefined && this.#operatorMove === undefined)
      this.#routedElsewhere = { names: this.#allNames, from: active.last }
    else if (routedAtMs > (this.hook.routedSinceMs ?? Infinity))
      this.#routedElsewhere = { names: this.#allNames }
    if (!isActive || (!this.#isPartitioned && rival === undefined)) this.#hasLastWord = false
  }

  /**
   * Returns the previously active load balancer if it stopped sending reports while it was still
   * active.
   */
  #findSilentPredecessor(others: readonly OtherBalancer[]): OtherBalancer | undefined {
    const { memory, active } = this.#election
    const name = memory.active === undefined ? active.last : memory.active.former?.node
    return others.find(({ node, isFresh, role }) => node === name && !isFresh && role === 'active')
  }

  /**
   * Returns true if the traffic should stay with `former`, a load balancer that stopped sending reports
   * but whose HAProxy still responds. The only thing that is down may be its agent, or the tunnel
   * between the hosts. `former` therefore keeps the traffic, unless this load balancer can serve
   * domains that `former` cannot.
   */
  #mustLeaveTrafficWith(former: OtherBalancer | undefined): boolean {
    const found = this.#partition?.found
    if (former === undefined || !found?.answering.includes(former.node)) return false
    if (this.#operatorMove !== undefined || this.hook.routedSinceMs !== undefined) return false
    return this.#election.ip === DNS ? found.exclusive.length === 0 : found.lead <= 0
  }

  /**
   * Returns the entries of `#allNames` that this load balancer may take over. Returns undefined while the
   * probes that determine this are still running.
   */
  #listServableIpAndDomains(isForced = false): readonly string[] | undefined {
    const { ip } = this.#election
    if (isForced || this.#partition === undefined || (ip !== DNS && !this.#isPartitioned))
      return this.#allNames
    const served = this.#partition.found?.served
    if (served === undefined) return undefined
    if (served.length === 0 || (this.#isPartitioned && this.#deps.balancer.isUnreachable)) return []
    return this.#allNames.filter(name => name === ip || served.includes(name))
  }

  /**
   * During a network partition, both sides may call the hook. Returns the address and the domains for
   * which this load balancer keeps repeating its call, in order to override the other side's call. Only
   * one side repeats its calls: the side that serves more domains or, in a tie, the side with most of
   * the hosts. The other side doesn't even repeat the calls for individual domains, because a hook may
   * move all domains at once.
   */
  #listNamesForRepeatedCalls({ lead, hasMajority, exclusive }: PartitionFindings): readonly string[] {
    if (hasMajority && lead >= 0) return this.#allNames
    return lead > 0 ? [this.#election.ip, ...exclusive] : []
  }

  #handleCompletedCall(routed: readonly string[]): void {
    const { ip, memory } = this.#election
    const { node, onArrival, wake } = this.#deps
    const found = this.#isPartitioned ? this.#partition?.found : undefined
    if (found !== undefined && routed.length > 0) {
      const repeated = this.#listNamesForRepeatedCalls(found)
      this.#hasLastWord ||=
        this.#operatorMove !== undefined || this.#allNames.every(name => repeated.includes(name))
    }
    const {
      names: away,
      from,
      cause = from === undefined ? undefined : memory.active?.cause,
    } = this.#routedElsewhere
    const names = this.#omitDnsPlaceholder(away.filter(name => routed.includes(name)))
    if (names.length > 0) {
      this.#routedElsewhere = { names: away.filter(name => !routed.includes(name)) }
      const lacking = found?.lacking ?? []
      onArrival({
        ip,
        from,
        to: node.name,
        cause,
        names,
        lacking,
        mayReturn: ip !== DNS && (found?.lead ?? 0) < 0,
      })
    }
    wake()
  }

  #omitDnsPlaceholder(all: readonly string[]): readonly string[] {
    return all.length > 1 ? all.filter(name => name !== DNS) : all
  }
}
