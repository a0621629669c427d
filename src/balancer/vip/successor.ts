/** Chooses the balancer to which the active one hands an address over. Pure. */
import { compareHealth } from './health.ts'
import { bestFirst, isCandidate, type Other, type Standing } from './report.ts'
import type { MoveRefusal, MoveRequest, MoveTarget } from './status.ts'

/** The balancers of one address, as the active one sees them. */
export interface Balancers {
  readonly self: Standing
  readonly others: readonly Other[]
  /**
   * The former active balancer, while it still has connections. The last move is not finished until they
   * have ended.
   */
  readonly former: string | undefined
}

/** Returns the target of an operator's move, or why there is none. */
export function targetOf({ ip, to, isForced }: MoveRequest, all: Balancers): MoveTarget | MoveRefusal {
  const candidates = ranked(all).filter(({ node }) => to === undefined || node === to)
  const [good] = replacementsAmong(candidates, all)
  const target = good ?? candidates[0]
  if (target === undefined) return { code: 'move-no-target', ip, to }
  if (isForced) return { to: target.node }
  if (good === undefined) {
    const lacksServers = compareHealth(target.health, 'alone') <= 0 // its health shows that only after the hold-down
    const health = lacksServers ? 'some-pools-empty' : target.health
    return { code: 'move-to-worse', ip, to: target.node, health }
  }
  for (const { node, obstacle } of [all.self, target])
    if (obstacle !== undefined) return { code: 'move-breaks', ip, balancer: node, obstacle }
  return afterRunningMove(target, all)
}

/**
 * Chooses the successor for an active balancer that is drained, stops, or cannot serve.
 * @param options.canServe if false, visitors already get errors, so the move does not wait for the
 *   previous move to finish
 * @param options.isUrgent true if the balancer stops in a moment, so any successor is better than none
 * @param options.failedTransfers the number of transfers that were not accepted. After each, the next
 *   candidate is tried
 */
export function successorOf(
  all: Balancers,
  options: { readonly canServe: boolean; readonly isUrgent: boolean; readonly failedTransfers: number },
): MoveTarget | undefined {
  const { self, former } = all
  const candidates = ranked(all)
  const lacksServers = self.health === 'some-pools-empty' || self.health === 'all-pools-empty'
  const good = replacementsAmong(candidates, all).filter(
    ({ livePools }) => !lacksServers || livePools > self.livePools,
  )
  const next = good[options.failedTransfers % good.length]
  if (!options.isUrgent)
    return next && (options.canServe ? afterRunningMove(next, all) : { to: next.node })
  // The way back breaks no connection. A drained balancer hands the address on when it can.
  const back = candidates.find(
    ({ node, health, livePools }) =>
      node === former && health === 'drained' && livePools >= self.livePools,
  )
  const target = back ?? next ?? candidates.find(({ health }) => health !== 'leaving')
  return target && { to: target.node }
}

/**
 * Returns the target of a move. `waitsFor` is the former active balancer, if the move must wait until
 * that balancer has drained. The wait is needed because packets can be forwarded to only one balancer. A
 * move back to the former active balancer does not wait.
 */
function afterRunningMove({ node }: Other, { former }: Balancers): MoveTarget {
  return { to: node, waitsFor: node === former ? undefined : former }
}

function ranked({ others }: Balancers): Other[] {
  return others.filter(isCandidate).sort(bestFirst)
}

/**
 * Returns the candidates that can serve visitors as well as this balancer can. Candidates to which a
 * move breaks no connection and needs no wait come first.
 */
function replacementsAmong(candidates: readonly Other[], { self, former }: Balancers): Other[] {
  const costOf = ({ node, obstacle }: Other) => (obstacle ? 2 : 0) + (node === former ? 0 : 1)
  return candidates
    .filter(
      other => compareHealth(other.health, 'unresponsive') < 0 && other.livePools >= self.livePools,
    )
    .sort((a, b) => costOf(a) - costOf(b))
}
