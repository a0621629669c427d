/** Chooses the load balancer to which the active one transfers a virtual IP. Does no I/O. */
import { compareHealth } from './health.ts'
import { compareCandidates, isCandidate, type OtherBalancer, type BalancerState } from './report.ts'
import type { MoveRefusal, MoveRequest, MoveTarget } from './status.ts'

/** The load balancers that share one virtual IP, as the active load balancer sees them. */
export interface Balancers {
  readonly self: BalancerState
  readonly others: readonly OtherBalancer[]
  /**
   * The previously active load balancer, as long as it still has open connections. The previous move
   * isn't finished until they have closed.
   */
  readonly former: string | undefined
}

/**
 * Chooses the target of a move that an operator requested, or returns the reason why the move is
 * refused.
 */
export function chooseMoveTarget(
  { ip, to, isForced }: MoveRequest,
  balancers: Balancers,
): MoveTarget | MoveRefusal {
  const candidates = rankCandidates(balancers).filter(({ node }) => to === undefined || node === to)
  const [good] = listSuitableCandidates(candidates, balancers)
  const target = good ?? candidates[0]
  if (target === undefined) return { code: 'move-no-target', ip, to }
  if (isForced) return { to: target.node }
  if (good === undefined) {
    // If the target's health looks fine, it was rejected because it has live servers in fewer pools.
    // That only shows in `health` after a delay, so report `some-pools-empty` here.
    const lacksServers = compareHealth(target.health, 'alone') <= 0
    const health = lacksServers ? 'some-pools-empty' : target.health
    return { code: 'move-to-worse', ip, to: target.node, health }
  }
  for (const { node, obstacle } of [balancers.self, target])
    if (obstacle !== undefined) return { code: 'move-breaks', ip, balancer: node, obstacle }
  return toMoveTarget(target, balancers)
}

/**
 * Chooses the successor for an active load balancer that is drained, is stopping, or cannot serve
 * traffic. Returns undefined if no candidate is suitable.
 * @param options.canServe if false, clients are already getting errors, so the move doesn't wait for
 *   the previous move to finish
 * @param options.isUrgent true if the load balancer is about to stop, so that any successor is better
 *   than none
 * @param options.failedTransfers the number of transfers that were not accepted. Each failure advances
 *   to the next candidate
 */
export function chooseSuccessor(
  balancers: Balancers,
  options: { readonly canServe: boolean; readonly isUrgent: boolean; readonly failedTransfers: number },
): MoveTarget | undefined {
  const { self, former } = balancers
  const candidates = rankCandidates(balancers)
  const lacksServers = self.health === 'some-pools-empty' || self.health === 'all-pools-empty'
  const good = listSuitableCandidates(candidates, balancers).filter(
    ({ livePools }) => !lacksServers || livePools > self.livePools,
  )
  const next = good[options.failedTransfers % good.length]
  if (!options.isUrgent)
    return next && (options.canServe ? toMoveTarget(next, balancers) : { to: next.node })
  // This load balancer is about to stop. If the previously active load balancer still has open
  // connections, prefer it even if an operator has drained it, because moving back doesn't break those
  // connections. It will pass the virtual IP on to another load balancer as soon as it can.
  const drainedPredecessor = candidates.find(
    ({ node, health, livePools }) =>
      node === former && health === 'drained' && livePools >= self.livePools,
  )
  const target = drainedPredecessor ?? next ?? candidates.find(({ health }) => health !== 'leaving')
  return target && { to: target.node }
}

/**
 * Builds the target of a move. While the previously active load balancer (`former`) still has open
 * connections, the move has to wait for them to close, because packets can be forwarded to only one
 * load balancer at a time. A move back to `former` doesn't have to wait.
 */
function toMoveTarget({ node }: OtherBalancer, { former }: Balancers): MoveTarget {
  return { to: node, waitsFor: node === former ? undefined : former }
}

function rankCandidates({ others }: Balancers): OtherBalancer[] {
  return others.filter(isCandidate).sort(compareCandidates)
}

/**
 * Returns the candidates that are responsive and can serve at least as many pools as this load
 * balancer. A candidate sorts first if moving to it breaks no connections and requires no wait.
 */
function listSuitableCandidates(
  candidates: readonly OtherBalancer[],
  { self, former }: Balancers,
): OtherBalancer[] {
  const costOf = ({ node, obstacle }: OtherBalancer) => (obstacle ? 2 : 0) + (node === former ? 0 : 1)
  return candidates
    .filter(
      other => compareHealth(other.health, 'unresponsive') < 0 && other.livePools >= self.livePools,
    )
    .sort((a, b) => costOf(a) - costOf(b))
}
