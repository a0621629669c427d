/** A host with `scale` is emptied: other hosts start its replicas, and only then it drains its own. */
import { sharesIn } from '../../cluster/tags/index.ts'
import type { SerfMember } from '../../gossip/serf/index.ts'
import type { DrainTarget } from './drains.ts'
import { sumOf } from '../../base/tools/index.ts'

/** The replicas of one service that a drained host still has. */
export interface RemainingReplicas {
  readonly service: string
  readonly pool: string | undefined
  readonly count: number
  /** False if no other host has room, and the ring needs these replicas. */
  readonly hasOtherPlace: boolean
}

/** Returns nothing if the target is a single server, or a host that is not alive. */
export function remainingReplicas(
  { server, pool }: DrainTarget,
  members: readonly SerfMember[],
): RemainingReplicas[] {
  const alive = members.filter(({ status }) => status === 'alive')
  const shares = [...sharesIn(alive.find(({ name }) => name === server)?.tags ?? {})]
  return shares
    .filter(([, share]) => (pool ?? share.pool) === share.pool && share.serving + share.starting > 0)
    .map(([service, share]) => {
      const others = alive.flatMap(({ name, tags }) =>
        name === server ? [] : (sharesIn(tags).get(service) ?? []),
      )
      const staying = others.filter(({ isEmptied }) => !isEmptied)
      const replicas = staying.reduce((sum, { serving, starting }) => sum + serving + starting, 0)
      // A host that has just started does not know its room yet.
      const hasRoom = staying.some(({ room, obstacle }) => room > 0 || obstacle === undefined)
      const count = share.serving + share.starting
      return { service, pool: share.pool, count, hasOtherPlace: hasRoom || replicas >= share.number }
    })
}

/** Returns the number of replicas of a drained host that are replaced, but have not ended. A worker may finish its job. */
export function stoppingReplicas(
  { server, pool }: DrainTarget,
  members: readonly SerfMember[],
): number {
  const host = members.find(({ name, status }) => name === server && status === 'alive')
  const shares = [...sharesIn(host?.tags ?? {}).values()]
  return sumOf(
    shares.filter(share => (pool ?? share.pool) === share.pool),
    'stopping',
  )
}
