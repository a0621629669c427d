/**
 * Says what a member's tags mean. `endpoints.ts` reads the values of the pools' tags. This file imports
 * nothing, so the configuration and short commands can use it without the rest of `cluster`.
 */

export type Tags = Readonly<Record<string, string>>

/** The value of the tag `role` by which members find the balancers. */
export const BALANCER_ROLE = 'balancer'
/**
 * The tag with the version of a member's label routes. It changes when the labels of the member's
 * containers ask for other host names.
 */
export const ROUTES_TAG = 'muster.routes'
/** The tag that marks an agent as the main process of a container. Its services end when it ends. */
export const CONTAINER_TAG = 'muster.container'
/**
 * The tag that marks a member from which Traefik fetches the cluster's servers. Before a service stops, its
 * agent asks that member whether Traefik still uses the service.
 */
export const TRAEFIK_TAG = 'muster.traefik'

/**
 * The tags in which a balancer announces how many replicas it needs, and which hosts are down for it.
 * `scale.ts` reads the values.
 */
export const WANTED_TAG = 'muster.wanted'
export const DOWN_TAG = 'muster.down'
/** The digest of the member's shared state. Only a few members announce each digest. */
export const STATE_TAG = 'muster.state'

const POOL_PREFIX = 'pool.'
const SCALE_PREFIX = 'scale.'
const DEPLOY_PREFIX = 'deploy.'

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

/** Returns the tags without those about replicas and the shared state, which change very often. */
export function withoutScaleTags(tags: Tags): Tags {
  const isAboutScale = (key: string) =>
    key.startsWith(SCALE_PREFIX) || [WANTED_TAG, DOWN_TAG, STATE_TAG].includes(key)
  return Object.fromEntries(Object.entries(tags).filter(([key]) => !isAboutScale(key)))
}

/**
 * True if the member announces one server in Serf's plain way: it has `role=backend`, and no `pool.*`
 * tag.
 */
export function isPlainBackend(tags: Tags): boolean {
  return tags['role'] === 'backend' && poolsIn(tags).length === 0
}

/**
 * True if the member has `role=backend`, but its tags name no port. Its server then uses the pool's
 * setting `port`.
 */
export function usesPortOfPool(tags: Tags): boolean {
  return isPlainBackend(tags) && tags['port'] === undefined
}

/** True if the member's tags put it into a pool, even if none of its services is ready. */
export function mayHaveServers(tags: Tags): boolean {
  return isPlainBackend(tags) || poolsIn(tags).length > 0
}

/** True if the member's agent is the main process of a container, so that its servers end with it. */
export function isContainerAgent(tags: Tags): boolean {
  return CONTAINER_TAG in tags
}

/**
 * Returns the version of the routes that the labels of the member's containers ask for. Returns
 * undefined if the member has no such routes.
 */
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

/** Returns the name of an application's service or pool on the hosts, such as `shop_web`. Swarm's stacks do the same. */
export function fullNameOf(application: string, name: string): string {
  return `${application}_${name}`
}

/** Returns the part of a name before its first `_`. It means something only if there is such an application. */
export function applicationOf(fullName: string): string {
  return fullName.slice(0, Math.max(0, fullName.indexOf('_')))
}

/**
 * Returns the tag with the numbers of a host's deploys, or no tag.
 * @param tried the number of a deploy whose servers run under a lease
 */
export function deployTags(application: string, complete: number | undefined, tried?: number): Tags {
  const text = [complete ?? 0, ...(tried === undefined ? [] : [tried])].join()
  return text === '0' ? {} : { [DEPLOY_PREFIX + application]: text }
}

/** Lists the applications that a host has. */
export function applicationsIn(tags: Tags): string[] {
  const keys = Object.keys(tags).filter(key => key.startsWith(DEPLOY_PREFIX))
  return keys.map(key => key.slice(DEPLOY_PREFIX.length))
}

/** Returns the number of the deploy whose servers a host runs. */
export function deployNumberIn(tags: Tags, application: string): number | undefined {
  return deployNumbersIn(tags, application).at(-1)
}

/** Returns the number of a host's last complete deploy. */
export function completeNumberIn(tags: Tags, application: string): number | undefined {
  return deployNumbersIn(tags, application)[0]
}

/** True while a host tries a new release of an application, and until its servers have gone back. */
export function hasLease(tags: Tags, application: string): boolean {
  return deployNumbersIn(tags, application).length > 1
}

function deployNumbersIn(tags: Tags, application: string): number[] {
  const text = tags[DEPLOY_PREFIX + application] ?? ''
  return /^\d{1,15}(,\d{1,15})?$/.test(text) ? text.split(',').map(Number) : []
}

/** True for a valid name of a pool. It has no dots, because the pool's second backend is called `<pool>.unsafe`. */
export function isPoolName(text: unknown): text is string {
  return typeof text === 'string' && /^[A-Za-z0-9_-]{1,48}$/.test(text)
}
