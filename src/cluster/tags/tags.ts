/**
 * Defines the tags of a member and what they mean. The record, which describes what the member runs, is
 * in `record.ts`. This file has no imports, so that the configuration and short-lived commands can use
 * it without loading the rest of `cluster`.
 */

export type Tags = Readonly<Record<string, string>>

/** The value of the `role` tag that identifies a load balancer. */
export const BALANCER_ROLE = 'balancer'
/** The tag that carries the digest and the newest entries of a member's record (see `record.ts`). */
export const RECORD_TAG = 'muster.record'
/**
 * The tag that marks an agent as the main process of a container. When such an agent exits, its
 * services are stopped too.
 */
export const CONTAINER_TAG = 'muster.container'
/**
 * The tag that marks a member from which Traefik fetches the cluster's servers. Before an agent stops a
 * service, it asks this member whether Traefik still uses the service.
 */
export const TRAEFIK_TAG = 'muster.traefik'

/**
 * The tag that carries the digest of the member's shared state. Of the members that have the same
 * digest, only a few set this tag, so that a write doesn't change the tags of every member.
 */
export const STATE_TAG = 'muster.state'

const POOL_PREFIX = 'pool.'

export function isBalancer(tags: Tags): boolean {
  return tags['role'] === BALANCER_ROLE
}

/** Returns the tags with `role=balancer` added, unless they already have a role. */
export function withBalancerRole(tags: Tags): Tags {
  return { ...tags, role: tags['role'] ?? BALANCER_ROLE }
}

/** Returns the key of a pool's tag, such as `pool.web`. */
export function poolTag(pool: string): string {
  return POOL_PREFIX + pool
}

/**
 * Returns the `pool.*` tags as pairs of a pool name and its endpoints. The pool names aren't validated.
 */
export function listPoolTags(tags: Tags): [pool: string, endpoints: string][] {
  const found = Object.entries(tags).filter(([key]) => key.startsWith(POOL_PREFIX))
  return found.map(([key, value]) => [key.slice(POOL_PREFIX.length), value])
}

/**
 * Returns the tags without `RECORD_TAG` and `STATE_TAG`, which change very often and are only
 * meaningful to agents.
 */
export function withoutInternalTags(tags: Tags): Tags {
  const { [RECORD_TAG]: _record, [STATE_TAG]: _state, ...readable } = tags
  return readable
}

/**
 * Returns true if the member's agent is the main process of a container, which means that its servers
 * stop when the agent exits.
 */
export function isContainerAgent(tags: Tags): boolean {
  return CONTAINER_TAG in tags
}

export function getStateDigest(tags: Tags): string | undefined {
  return tags[STATE_TAG]
}

/**
 * Returns the name that an application's service or pool has on the hosts, such as `shop_web`. Docker
 * Swarm names the services of a stack in the same way.
 */
export function toFullName(application: string, name: string): string {
  return `${application}_${name}`
}

/**
 * Returns the application part of a full name, such as `shop` for `shop_web`, or an empty string if the
 * name has no `_`. An application with that name doesn't necessarily exist.
 */
export function getApplicationPrefix(fullName: string): string {
  return fullName.slice(0, Math.max(0, fullName.indexOf('_')))
}

/** Returns the name that a service or pool has in `muster.yaml`, such as `web` for `shop_web`. */
export function toShortName(fullName: string): string {
  return fullName.slice(fullName.indexOf('_') + 1)
}

/**
 * Returns true if the value is a valid pool name. Dots aren't allowed, because the pool's second
 * backend is called `<pool>.unsafe`.
 */
export function isPoolName(text: unknown): text is string {
  return typeof text === 'string' && /^[A-Za-z0-9_-]{1,48}$/.test(text)
}
