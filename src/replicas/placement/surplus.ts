/**
 * Decides when a serving replica may be drained. Gossip can be late, so two hosts could each drain a
 * replica while relying on the other host's replica. To prevent this, a host first marks the replicas
 * that it wants to drain. Then it asks the other hosts what they run now, and ignores their marked
 * replicas. If two hosts do this at once, at least one of them sees the other's mark.
 */
import { sumOf } from '../../base/tools/index.ts'
import { distributeDrains, type PlacementHost, computeEvictionRank, countReplicas } from './ranking.ts'
import type { PlacementView } from './view.ts'
import type { LocalReplicas } from '../../cluster/tags/local-replicas.ts'

/**
 * A surplus must last this long before replicas are marked for draining. This gives the load balancers
 * time to put the new replicas into rotation.
 */
const MARK_DELAY_MS = 1_000
const ASK_AGAIN_MS = 500
/**
 * If a host hasn't answered this many queries (10 s in total), the replicas that it last announced are
 * used in place of its response.
 */
const ASKS_MAX = 20
/**
 * The longer pause between queries that applies after `ASKS_MAX` queries, while the drain is still
 * blocked.
 */
const ASK_AGAIN_LATE_MS = 2_000

interface QueryRound {
  /**
   * The IDs of the latest queries for the other hosts' local replicas. All of these queries were sent
   * after this host marked the replicas that it wants to drain.
   */
  ids: number[]
  asks: number
  nextAskAtMs: number
  readonly responses: Map<string, LocalReplicas>
}

/** Tracks a service's surplus of replicas, and decides how many of them this host drains. */
export class Surplus {
  /** How many replicas this host should drain, and when that count last rose. */
  #due = { count: 0, sinceMs: 0 }
  #round: QueryRound | undefined

  get marked(): number {
    return this.#round === undefined ? 0 : this.#due.count
  }

  /** Returns how many replicas this host must drain now. */
  countDueDrains(view: PlacementView): number {
    const { service, hosts, desired, self, pass } = view
    const count =
      distributeDrains(service, hosts, countReplicas(hosts, 'serving') - desired).get(self.name) ?? 0
    // Start a new round of queries if the number of replicas to drain has grown, because a response
    // only confirms the drains that this host had announced when it sent the query.
    if (count === 0 || count > this.#due.count) this.#round = undefined
    this.#due = { count, sinceMs: count > this.#due.count ? pass.nowMs : this.#due.sinceMs }
    if (count === 0 || !pass.hasReached(this.#due.sinceMs + MARK_DELAY_MS)) return 0

    this.#round ??= { ids: [], asks: 0, nextAskAtMs: pass.nowMs, responses: new Map() }
    const drains = Math.max(0, Math.min(count, countConfirmedSurplus(view, this.#round)))
    if (drains < count) repeatQueryIfDue(view, this.#round)
    this.#due.count -= drains
    return drains
  }

  handleResponse(id: number, host: string, local: LocalReplicas): void {
    if (this.#round?.ids.includes(id)) this.#round.responses.set(host, local)
  }

  reset(): void {
    this.#due = { count: 0, sinceMs: 0 }
    this.#round = undefined
  }
}

/**
 * Returns the confirmed surplus: the number of replicas that are known to be serving, minus the highest
 * desired count of any host.
 */
function countConfirmedSurplus(
  { hosts, self, desired, liveness, pass }: PlacementView,
  round: QueryRound,
): number {
  const others = hosts.filter(host => host !== self)
  const hasTimedOut = round.asks >= ASKS_MAX && pass.nowMs >= round.nextAskAtMs
  const certain = sumOf(others, ({ name, local }) => {
    const response = round.responses.get(name) ?? (hasTimedOut ? local : undefined)
    if (response === undefined || computeEvictionRank(response) > computeEvictionRank(self.local))
      return 0
    // Ignore a host that the load balancers still report as down. After a network partition, a host
    // responds to queries before its servers get traffic again.
    return liveness.isDown(name)
      ? 0
      : Math.max(0, Math.min(response.serving - response.marked, local.serving))
  })
  const agreed = others
    .filter(({ name }) => !liveness.isSilent(name))
    .reduce(
      (most, { name, local }) => Math.max(most, (round.responses.get(name) ?? local).desired),
      desired,
    )
  return self.local.serving + certain - agreed
}

/**
 * Repeats the query for other hosts' replicas when it is due, but only to the hosts that block the
 * drain, for example because they haven't responded. If each lost packet caused a new query to all
 * hosts, a round with 50 hosts would never complete.
 */
function repeatQueryIfDue(
  { service, hosts, self, desired, pass }: PlacementView,
  round: QueryRound,
): void {
  if (!pass.hasReached(round.nextAskAtMs)) return
  const holdsUp = ({ name, local }: PlacementHost) => {
    const response = round.responses.get(name)
    if ((response ?? local).desired > desired) return true
    if (response === undefined) return local.serving > 0
    return (
      response.serving - response.marked < local.serving ||
      computeEvictionRank(response) !== computeEvictionRank(local)
    )
  }
  const names = hosts.filter(host => host !== self && holdsUp(host)).map(host => host.name)
  if (names.length > 0)
    round.ids = [...round.ids.slice(-ASKS_MAX), pass.askForLocalReplicas(service, names)]
  round.nextAskAtMs = pass.nowMs + (++round.asks > ASKS_MAX ? ASK_AGAIN_LATE_MS : ASK_AGAIN_MS)
  pass.wakeAt(round.nextAskAtMs)
}
