/** Decides which balancers the firewall lets in. Pure. */
import { isBalancer, TRAEFIK_TAG } from '../../cluster/tags/tags.ts'
import type { SerfMember } from '../../gossip/serf/index.ts'

export interface Balancer {
  readonly name: string
  readonly ip: string
  /** Set if only an earlier agent has seen this balancer. It is forgotten then, in ms since 1970. */
  readonly forgetAtMs?: number | undefined
}

/**
 * Returns the balancers and Traefik's agents among the members, whatever their status. The HAProxy of a
 * failed member serves on. The HAProxy of a member that has left ends its requests, and after a reboot it
 * uses its servers before the agent has joined.
 *
 * The balancers of an earlier agent stay while they are no members. This node may not have joined yet,
 * and a join tells nothing about failed members.
 */
export function balancersAfter(
  before: readonly Balancer[],
  members: readonly Pick<SerfMember, 'name' | 'ip' | 'tags'>[],
  wallMs: number,
): Balancer[] {
  const names = new Set(members.map(({ name }) => name))
  const missing = before.filter(({ name, forgetAtMs = 0 }) => !names.has(name) && wallMs < forgetAtMs)
  const present = members.filter(({ tags }) => isBalancer(tags) || TRAEFIK_TAG in tags)
  return [...missing, ...present.map(({ name, ip }) => ({ name, ip }))]
}
