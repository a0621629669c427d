/** Says to which balancer the holder should hand an address over. Pure. */
import { bestFirst, compareUsefulness, isCandidate, type Other, type Standing } from './report.ts'
import type { MoveCause, MoveRefusal, MoveRequest } from './status.ts'

export interface Offer {
  readonly to: string
  readonly cause: MoveCause
  readonly isForced: boolean
}

/** Returns the target of an operator's move, or why there is none. */
export function targetOf(
  { ip, to, isForced }: MoveRequest,
  self: Standing,
  others: readonly Other[],
): { readonly to: string } | MoveRefusal {
  const candidates = ranked(others).filter(({ node }) => to === undefined || node === to)
  const good = candidates.filter(other => canReplace(other, self))
  const target = good.find(({ obstacle }) => obstacle === undefined) ?? good[0] ?? candidates[0]
  if (target === undefined) return { code: 'move-no-target', ip, to }
  if (isForced) return { to: target.node }
  if (good.length === 0) {
    const lacksServers = compareUsefulness(target.usefulness, 'alone') <= 0 // it may not know that yet
    const usefulness = lacksServers ? 'some-pools-empty' : target.usefulness
    return { code: 'move-to-worse', ip, to: target.node, usefulness }
  }
  for (const { node, obstacle } of [self, target])
    if (obstacle !== undefined) return { code: 'move-breaks', ip, balancer: node, obstacle }
  return { to: target.node }
}

/**
 * Returns the move that the holder should begin by itself.
 * @param isUrgent the holder is about to stop, so any balancer is better than none
 */
export function offerOf(
  self: Standing,
  others: readonly Other[],
  isUrgent: boolean,
): Offer | undefined {
  const candidates = ranked(others)
  const { usefulness } = self
  if (usefulness === 'down') return undefined // keepalived gives the address up at once
  if (usefulness === 'drained' || usefulness === 'leaving') {
    const good = candidates.filter(other => canReplace(other, self))
    const lastResort = isUrgent ? candidates.find(other => other.usefulness !== 'leaving') : undefined
    const target = good.find(({ obstacle }) => obstacle === undefined) ?? good[0] ?? lastResort
    return target && { to: target.node, cause: usefulness, isForced: true }
  }
  const servesNobody = usefulness === 'all-pools-empty' || usefulness === 'unresponsive'
  const better = candidates.find(
    other => (other.isSteady || servesNobody) && compareUsefulness(other.usefulness, usefulness) < 0,
  )
  return better && { to: better.node, cause: 'better', isForced: true }
}

/**
 * Returns a move that lets an idle balancer work, too.
 * @param countHeld returns how many addresses of this family a balancer holds
 */
export function balancingOfferOf(
  self: Standing,
  others: readonly Other[],
  countHeld: (node: string) => number,
): Offer | undefined {
  const target = ranked(others).find(
    other =>
      other.role === 'backup' &&
      other.isSteady &&
      !other.isSpare &&
      canReplace(other, self) &&
      compareUsefulness(other.usefulness, self.usefulness) <= 0 &&
      (self.obstacle ?? other.obstacle) === undefined &&
      countHeld(self.node) >= countHeld(other.node) + 2,
  )
  return target && { to: target.node, cause: 'balance', isForced: false }
}

function ranked(others: readonly Other[]): Other[] {
  return others.filter(isCandidate).sort(bestFirst)
}

/** True if visitors lose nothing when `other` has the address instead of `holder`. */
function canReplace(other: Other, holder: Standing): boolean {
  const isServing = compareUsefulness(other.usefulness, 'unresponsive') < 0
  return isServing && other.livePools >= holder.livePools
}
