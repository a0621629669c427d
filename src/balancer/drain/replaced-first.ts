/**
 * Tracks the drain of a host that runs services with `scale`. Other hosts first start replacements for
 * its replicas, and only then does the host drain those replicas.
 */
import { getLocalReplicas } from '../../cluster/tags/index.ts'
import type { SerfMember } from '../../gossip/serf/index.ts'
import type { DrainTarget } from './drains.ts'
import { sumOf } from '../../base/tools/index.ts'

/** The replicas of one service that a drained host still has. */
export interface RemainingReplicas {
  readonly service: string
  readonly pool: string | undefined
  readonly count: number
  /** False if the cluster needs these replicas and no other host has the capacity to run them. */
  readonly hasOtherPlace: boolean
}

/**
 * Lists the replicas that a drained host still runs, by service. The list is empty if the target is a
 * single server, or a host that is not alive.
 */
export function listRemainingReplicas(
  { server, pool }: DrainTarget,
  members: readonly SerfMember[],
): RemainingReplicas[] {
  const alive = members.filter(({ status }) => status === 'alive')
  const locals = [...getLocalReplicas(alive.find(({ name }) => name === server) ?? { tags: {} })]
  return locals
    .filter(([, local]) => (pool ?? local.pool) === local.pool && local.serving + local.starting > 0)
    .map(([service, local]) => {
      const others = alive.flatMap(member =>
        member.name === server ? [] : (getLocalReplicas(member).get(service) ?? []),
      )
      const staying = others.filter(({ isDrained }) => !isDrained)
      const replicas = staying.reduce((sum, { serving, starting }) => sum + serving + starting, 0)
      // Assume that a host has capacity unless it gives an unschedulable reason, because a host that
      // just started doesn't know its capacity yet.
      const hasCapacity = staying.some(
        ({ capacity, unschedulable }) => capacity > 0 || unschedulable === undefined,
      )
      const count = local.serving + local.starting
      return {
        service,
        pool: local.pool,
        count,
        hasOtherPlace: hasCapacity || replicas >= local.desired,
      }
    })
}

/**
 * Counts the replicas of a drained host that have been replaced, but are still stopping. For example, a
 * worker may be finishing its job.
 */
export function countStoppingReplicas(
  { server, pool }: DrainTarget,
  members: readonly SerfMember[],
): number {
  const host = members.find(({ name, status }) => name === server && status === 'alive')
  const locals = [...getLocalReplicas(host ?? { tags: {} }).values()]
  return sumOf(
    locals.filter(local => (pool ?? local.pool) === local.pool),
    'stopping',
  )
}
