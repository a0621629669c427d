/** Finds the pools that a load balancer scales, based on its settings and the members' tags. */
import { getLocalReplicas } from '../../cluster/tags/index.ts'
import type { PoolSettings } from '../../balancer/haproxy/index.ts'
import type { LocalReplicas } from '../../cluster/tags/local-replicas.ts'
import type { SerfMember } from '../../gossip/serf/index.ts'
import type { ScalingAlert } from './sentences.ts'

export type ScaledSettings = Pick<PoolSettings, 'scale' | 'max_connections' | 'mode' | 'sticky'>

export interface ScaledPool {
  readonly name: string
  readonly settings: ScaledSettings
  /** The service whose replicas are scaled. Undefined if the pool has its own `scale`. */
  readonly service: string | undefined
  readonly min: number
  readonly max: number
  /** The local replicas of the service, by host. */
  readonly locals: ReadonlyMap<string, LocalReplicas>
  readonly conflict: ScalingAlert | undefined
}

interface HostService {
  readonly host: string
  readonly isAlive: boolean
  readonly service: string
  readonly local: LocalReplicas
}

export function listScaledPools(
  pools: Readonly<Record<string, ScaledSettings>>,
  members: readonly Pick<SerfMember, 'name' | 'status' | 'tags'>[],
): ScaledPool[] {
  const locals = members
    .filter(({ status }) => status === 'alive' || status === 'failed')
    .flatMap(({ name: host, status, ...member }) =>
      [...getLocalReplicas(member)].map(([service, local]) => ({
        host,
        isAlive: status === 'alive',
        service,
        local,
      })),
    )
  const byPool = Map.groupBy(locals, ({ local }) => local.pool)
  return Object.entries(pools).flatMap(([name, settings]): ScaledPool | [] => {
    const services = [...Map.groupBy(byPool.get(name) ?? [], ({ service }) => service)]
      .map(([service, all]) => mergeServiceHosts(service, all))
      .sort((a, b) => (a.service < b.service ? -1 : 1))
    const conflictOf = (first: string | undefined, others: typeof services) =>
      others.length === 0
        ? undefined
        : ({
            code: 'scale-conflict',
            pool: name,
            first,
            services: others.map(({ service }) => service),
          } as const)
    if (settings.scale !== null) {
      const { min, max } = settings.scale
      const conflict = conflictOf(
        undefined,
        services.filter(({ locals }) => locals.size > 0),
      )
      return { name, settings, service: undefined, min, max, locals: new Map(), conflict }
    }
    const [first, ...others] = services.filter(({ min, max }) => min < max)
    if (first === undefined) return []
    return {
      name,
      settings,
      ...first,
      conflict: conflictOf(
        first.service,
        others.filter(({ locals }) => locals.size > 0),
      ),
    }
  })
}

/**
 * Merges what the hosts of a service announce. `min` and `max` come from the live hosts. If no host is
 * alive, they come from the failed hosts instead, so that the replica count survives a network failure.
 */
function mergeServiceHosts(service: string, all: readonly HostService[]) {
  const alive = all.filter(({ isAlive }) => isAlive)
  const limits = (alive.length > 0 ? alive : all).map(({ local }) => local)
  return {
    service,
    min: Math.max(...limits.map(({ min }) => min)),
    max: Math.max(...limits.map(({ max }) => max)),
    locals: new Map(alive.map(({ host, local }) => [host, local])),
  }
}
