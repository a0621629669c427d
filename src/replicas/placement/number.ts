import { REPLICAS_MAX } from '../../base/tools/index.ts'
import type { BalancerView, Share } from '../../cluster/tags/share.ts'

interface NumberSources {
  /** The number from `muster scale`. */
  readonly override: number | undefined
  /** The service's shares on all living hosts. */
  readonly shares: readonly Pick<Share, 'min' | 'max' | 'pool' | 'number' | 'isSettling'>[]
  /** The views of all living balancers. */
  readonly balancers: readonly Pick<BalancerView, 'wanted'>[]
}

/**
 * Returns how many replicas of a service the ring should have: the override, else the most that a balancer
 * wants, else the last number. The highest `min` and the highest `max` of the hosts limit the latter two.
 */
export function numberInForce({ override, shares, balancers }: NumberSources): number {
  if (override !== undefined) return Math.min(override, REPLICAS_MAX)
  const pools = [...new Set(shares.map(share => share.pool))].filter(pool => pool !== undefined)
  const wanted = balancers.flatMap(balancer => pools.flatMap(pool => balancer.wanted.get(pool) ?? []))
  // A host that has just booted has an old number, or none yet. That counts only if nobody knows better.
  const settled = shares.filter(share => !share.isSettling && share.number > 0)
  const last = (settled.length > 0 ? settled : shares).map(share => share.number)
  const min = highest(shares.map(share => share.min))
  const max = highest(shares.map(share => share.max))
  return Math.min(Math.max(highest(wanted.length > 0 ? wanted : last), min), max, REPLICAS_MAX)
}

function highest(numbers: readonly number[]): number {
  return numbers.reduce((a, b) => Math.max(a, b), 0)
}
