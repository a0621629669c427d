import type { Serf } from '../../gossip/serf/index.ts'
import { isBalancer, scaledServicesIn, TRAEFIK_TAG } from './tags.ts'

/** Returns the names of all alive balancers. This node can be one of them. */
export function balancersIn(serf: Pick<Serf, 'members'>): string[] {
  return serf
    .members()
    .filter(member => member.status === 'alive' && isBalancer(member.tags))
    .map(member => member.name)
}

/** Returns the names of all alive balancers except this node. */
export function otherBalancers(serf: Pick<Serf, 'members' | 'local'>): string[] {
  const self = serf.local().name
  return balancersIn(serf).filter(name => name !== self)
}

/** Returns the names of the alive members that have `api.traefik`. This node can be one of them. */
export function traefikAgentsIn(serf: Pick<Serf, 'members'>): string[] {
  return serf
    .members()
    .filter(member => member.status === 'alive' && TRAEFIK_TAG in member.tags)
    .map(member => member.name)
}

/**
 * Returns the names of the alive members that have `scale` for `service`. Without `service`, any service
 * with `scale` is enough. The result can include this node.
 */
export function hostsOf(serf: Pick<Serf, 'members'>, service?: string): string[] {
  const isWanted = (name: string) => service === undefined || name === service
  return serf
    .members()
    .filter(member => member.status === 'alive' && scaledServicesIn(member.tags).some(isWanted))
    .map(member => member.name)
}
