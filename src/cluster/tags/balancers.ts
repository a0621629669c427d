import type { Serf } from '../../gossip/serf/index.ts'
import { getLocalReplicas } from './scale.ts'
import { isBalancer, TRAEFIK_TAG } from './tags.ts'

/** Returns the names of all load balancers that are alive, which may include this node. */
export function listAliveBalancers(serf: Pick<Serf, 'members'>): string[] {
  return serf
    .members()
    .filter(member => member.status === 'alive' && isBalancer(member.tags))
    .map(member => member.name)
}

/** Returns the names of all load balancers that are alive, except this node. */
export function listOtherBalancers(serf: Pick<Serf, 'members' | 'local'>): string[] {
  const self = serf.local().name
  return listAliveBalancers(serf).filter(name => name !== self)
}

/**
 * Returns the names of the alive members that have the `api.traefik` setting, which may include this
 * node.
 */
export function listTraefikAgents(serf: Pick<Serf, 'members'>): string[] {
  return serf
    .members()
    .filter(member => member.status === 'alive' && TRAEFIK_TAG in member.tags)
    .map(member => member.name)
}

/**
 * Returns the names of the alive members on which `service` has a `scale` setting, which may include
 * this node. If `service` is omitted, returns the members that have any service with `scale`.
 */
export function listHostsWithService(serf: Pick<Serf, 'members'>, service?: string): string[] {
  const hasService = (locals: ReadonlyMap<string, unknown>) =>
    service === undefined ? locals.size > 0 : locals.has(service)
  return serf
    .members()
    .filter(member => member.status === 'alive' && hasService(getLocalReplicas(member)))
    .map(member => member.name)
}
