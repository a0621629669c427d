/**
 * Says what a member's tags mean. `record.ts` reads what it runs. This file imports
 * nothing, so the configuration and short commands can use it without the rest of `cluster`.
 */

export type Tags = Readonly<Record<string, string>>

/** The value of the tag `role` by which members find the balancers. */
export const BALANCER_ROLE = 'balancer'
/** The digest and the newest entries of a member's record (`record.ts`). */
export const RECORD_TAG = 'muster.record'
/** The tag that marks an agent as the main process of a container. Its services end when it ends. */
export const CONTAINER_TAG = 'muster.container'
/**
 * The tag that marks a member from which Traefik fetches the cluster's servers. Before a service stops, its
 * agent asks that member whether Traefik still uses the service.
 */
export const TRAEFIK_TAG = 'muster.traefik'

/** The digest of the member's shared state. Only a few members announce each digest. */
export const STATE_TAG = 'muster.state'

const POOL_PREFIX = 'pool.'

export function isBalancer(tags: Tags): boolean {
  return tags['role'] === BALANCER_ROLE
}

/** Adds the role of a balancer, unless the tags have another role. */
export function withBalancerRole(tags: Tags): Tags {
  return { ...tags, role: tags['role'] ?? BALANCER_ROLE }
}

/** Returns the key of a pool's tag, such as `pool.web`. */
export function poolTag(pool: string): string {
  return POOL_PREFIX + pool
}

/** Returns the `pool.*` tags, as pairs of a pool and its endpoints. The names are not checked. */
export function poolTagsIn(tags: Tags): [pool: string, endpoints: string][] {
  const found = Object.entries(tags).filter(([key]) => key.startsWith(POOL_PREFIX))
  return found.map(([key, value]) => [key.slice(POOL_PREFIX.length), value])
}

/** Returns the tags without those that only agents can read, and that change very often. */
export function readableTags(tags: Tags): Tags {
  const { [RECORD_TAG]: _record, [STATE_TAG]: _state, ...readable } = tags
  return readable
}

/** True if the member's agent is the main process of a container, so that its servers end with it. */
export function isContainerAgent(tags: Tags): boolean {
  return CONTAINER_TAG in tags
}

export function stateDigestIn(tags: Tags): string | undefined {
  return tags[STATE_TAG]
}

/** Returns the name of an application's service or pool on the hosts, such as `shop_web`. Swarm's stacks do the same. */
export function fullNameOf(application: string, name: string): string {
  return `${application}_${name}`
}

/** Returns the part of a name before its first `_`. It means something only if there is such an application. */
export function applicationOf(fullName: string): string {
  return fullName.slice(0, Math.max(0, fullName.indexOf('_')))
}

/** Returns the name that a service or a pool has in its application's file, such as `web`. */
export function shortNameOf(fullName: string): string {
  return fullName.slice(fullName.indexOf('_') + 1)
}

/** True for a valid name of a pool. It has no dots, because the pool's second backend is called `<pool>.unsafe`. */
export function isPoolName(text: unknown): text is string {
  return typeof text === 'string' && /^[A-Za-z0-9_-]{1,48}$/.test(text)
}
