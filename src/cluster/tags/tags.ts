/**
 * Says what a member's tags mean. `endpoints.ts` reads the values of the pools' tags. This file imports
 * nothing, so the configuration and short commands can use it without the rest of `cluster`.
 */

export type Tags = Readonly<Record<string, string>>

/** The value of the tag `role` by which members find the balancers. */
export const BALANCER_ROLE = 'balancer'
/** The tag whose value changes with the host names that labels of this member's containers ask for. */
export const ROUTES_TAG = 'muster.routes'
/** The tag of an agent that is the main process of a container, so that its services end with it. */
export const CONTAINER_TAG = 'muster.container'
/** The tag of a member from which Traefik fetches the ring's servers. Stopping services ask that member. */
export const TRAEFIK_TAG = 'muster.traefik'

/** A balancer's numbers of replicas, and the hosts that it has lost. `scale.ts` reads the values. */
export const WANTED_TAG = 'muster.wanted'
export const DOWN_TAG = 'muster.down'
/** The digest of the member's shared state. Only a few members announce each digest. */
export const STATE_TAG = 'muster.state'

const POOL_PREFIX = 'pool.'
const SCALE_PREFIX = 'scale.'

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

/** Returns the pools that have a tag, also if no server is ready. The names are not checked. */
export function poolsIn(tags: Tags): string[] {
  const keys = Object.keys(tags).filter(key => key.startsWith(POOL_PREFIX))
  return keys.map(key => key.slice(POOL_PREFIX.length))
}

/** Returns the key of the tag for a host's local replicas of a service, such as `scale.web`. */
export function localReplicasTag(service: string): string {
  return SCALE_PREFIX + service
}

/** Returns the member's services that have `scale`. The names are not checked. */
export function scaledServicesIn(tags: Tags): string[] {
  const keys = Object.keys(tags).filter(key => key.startsWith(SCALE_PREFIX))
  return keys.map(key => key.slice(SCALE_PREFIX.length))
}

/** Removes the tags by which hosts and balancers agree on replicas and on the shared state. They change at each step. */
export function withoutScaleTags(tags: Tags): Tags {
  const isAboutScale = (key: string) =>
    key.startsWith(SCALE_PREFIX) || [WANTED_TAG, DOWN_TAG, STATE_TAG].includes(key)
  return Object.fromEntries(Object.entries(tags).filter(([key]) => !isAboutScale(key)))
}

/** True for a member that announces one server as Serf users do it. Any tag of a pool ends that. */
export function isPlainBackend(tags: Tags): boolean {
  return tags['role'] === 'backend' && poolsIn(tags).length === 0
}

/** True if the member's server listens on the `port` of its pool, because no tag names another. */
export function usesPortOfPool(tags: Tags): boolean {
  return isPlainBackend(tags) && tags['port'] === undefined
}

/** True also while the member's services are not ready. */
export function mayHaveServers(tags: Tags): boolean {
  return isPlainBackend(tags) || poolsIn(tags).length > 0
}

/** True if the member's servers end with its agent, because it is the main process of their container. */
export function isContainerAgent(tags: Tags): boolean {
  return CONTAINER_TAG in tags
}

/** Returns a text that changes with the routes of the member's containers. Undefined: they have none. */
export function routesVersionIn(tags: Tags): string | undefined {
  return tags[ROUTES_TAG]
}

/** Returns the tag for a digest of the shared state, or no tag for an empty digest. */
export function stateTags(digest: string): Tags {
  return digest === '' ? {} : { [STATE_TAG]: digest }
}

export function stateDigestIn(tags: Tags): string | undefined {
  return tags[STATE_TAG]
}

/** True for a valid name of a pool. It has no dots, because the pool's second backend is called `<pool>.unsafe`. */
export function isPoolName(text: unknown): text is string {
  return typeof text === 'string' && /^[A-Za-z0-9_-]{1,48}$/.test(text)
}
