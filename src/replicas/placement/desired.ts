import { REPLICAS_MAX } from '../../base/tools/index.ts'
import type { BalancerAnnouncement, LocalReplicas } from '../../cluster/tags/local-replicas.ts'

interface DesiredSources {
  /** The replica count that was set with `muster scale`. */
  readonly override: number | undefined
  /** The service's local replicas on all alive hosts. */
  readonly locals: readonly Pick<LocalReplicas, 'min' | 'max' | 'pool' | 'desired' | 'isSettling'>[]
  /** The announcements of all alive load balancers. */
  readonly balancers: readonly Pick<BalancerAnnouncement, 'wanted'>[]
}

/**
 * Returns how many replicas of a service the cluster should have. The first available source decides:
 * - the override from `muster scale`,
 * - the highest count that a load balancer wants,
 * - the last count that the hosts announced.
 *
 * Except for the override, the result stays between the highest `min` and the highest `max` of the
 * hosts.
 */
export function computeDesiredReplicas({ override, locals, balancers }: DesiredSources): number {
  if (override !== undefined) return Math.min(override, REPLICAS_MAX)
  const pools = [...new Set(locals.map(local => local.pool))].filter(pool => pool !== undefined)
  const wanted = pools.flatMap(pool =>
    balancers.map(view => view.wanted.get(pool)).filter(count => count !== undefined),
  )
  // A host that just booted announces an old count or none at all, so use its count only if no other
  // host has one.
  const settled = locals.filter(local => !local.isSettling && local.desired > 0)
  const last = (settled.length > 0 ? settled : locals).map(local => local.desired)
  const min = highest(locals.map(local => local.min))
  const max = highest(locals.map(local => local.max))
  return Math.min(Math.max(highest(wanted.length > 0 ? wanted : last), min), max, REPLICAS_MAX)
}

function highest(numbers: readonly number[]): number {
  return numbers.reduce((a, b) => Math.max(a, b), 0)
}
