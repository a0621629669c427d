import { isDeepStrictEqual } from 'node:util'
import { groupBy, type Log, messageOf } from '../../base/tools/index.ts'
import { encodeTags, type Serf, TAGS_BYTES_MAX, TagsTooLargeError } from '../../gossip/serf/index.ts'
import {
  type ServiceEndpoint,
  type ServiceSpec,
  type ServiceStatus,
  endpointOf,
  type Supervisor,
} from '../supervisor/index.ts'
import type { TagsFile } from './drivers/tags-file.ts'
import {
  ENDPOINTS_WITHOUT_RANGES_MAX,
  formatPoolTag,
  hostsOf,
  otherBalancers,
  shortenPoolTag,
  traefikAgentsIn,
} from '../../cluster/tags/index.ts'
import {
  CONTAINER_TAG,
  isBalancer,
  poolTag,
  ROUTES_TAG,
  localReplicasTag,
  type Tags,
  TRAEFIK_TAG,
} from '../../cluster/tags/tags.ts'

interface OwnEndpoint extends ServiceEndpoint {
  readonly state: 'down' | 'ready' | 'draining'
  readonly isLabeled?: boolean
}

interface NodeTagsDeps {
  readonly log: Log
  readonly supervisor: Pick<Supervisor, 'services'>
  readonly file: TagsFile | undefined
  readonly isMainOfContainer?: boolean
  readonly feedsTraefik?: boolean
}

/**
 * The tags of this node: `ownTags`, such as `role`, and one tag for each pool of its services.
 * A pool's tag lists the ready and draining endpoints. Every change is announced to the cluster.
 */
export class NodeTags {
  readonly #deps: NodeTagsDeps
  #ownTags: Tags
  #specs: readonly ServiceSpec[]
  /** Maps the name of a draining service to its `Instance.id`. */
  readonly #draining = new Map<string, string>()
  /** Maps the name of a service that still runs, but is no longer announced, to its `Instance.id`. */
  readonly #withdrawn = new Map<string, string>()
  /** Maps the name of a service that is being stopped, but still takes new requests, to its `Instance.id`. */
  readonly #undrained = new Map<string, string>()
  /** The ready endpoints of labeled containers, which Muster has not started itself. */
  #containers: readonly ServiceEndpoint[] = []
  #routes: string | undefined
  /** The tags about replicas, grouped by the part of the agent that has set them with `setScaleTags`. */
  readonly #scaleTags = new Map<string, Tags>()
  #announcedScaleJson = '{}'
  #serf: Serf | undefined
  #announcedJson = ''
  #hasWarned = false
  #hasWarnedOfScale = false

  constructor(ownTags: Tags, specs: readonly ServiceSpec[], deps: NodeTagsDeps) {
    this.#ownTags = ownTags
    this.#specs = specs
    this.#deps = deps
  }

  get ownTags(): Tags {
    return this.#ownTags
  }

  /**
   * Returns all current tags, including those of services that still run with an old configuration.
   * Endpoints that do not fit into the tags are left out, with one warning in the log.
   */
  all(): Record<string, string> {
    const configured = endpointsOf(this.#specs)
    const running = this.#deps.supervisor.services().flatMap((status): OwnEndpoint[] => {
      const { endpoint, difference, instance } = status
      // The empty tag of a removed service would make the pool's last server wait for it.
      if (endpoint === undefined || (difference === 'gone' && instance === undefined)) return []
      const isSame = (other: ServiceEndpoint) =>
        other.pool === endpoint.pool && other.port === endpoint.port
      const { weight } = configured.find(isSame) ?? endpoint // a new weight needs no restart
      return [{ ...endpoint, weight, state: this.#stateOf(status) }]
    })
    const containers = this.#fittingContainers()
    const pools = [
      ...[...running, ...configured, ...containers].map(({ pool }) => pool),
      ...scaledPools(this.#specs),
    ]
    const ownTags = this.#tagsWithoutPools()
    const endpoints = [...running, ...containers]
    const tags = withPools(ownTags, pools, endpoints)
    if (doFit(tags)) return tags
    const withRanges = withPools(ownTags, pools, endpoints, true)
    const shortened = shorten(withRanges, pools.map(poolTag))
    if (shortened !== withRanges) this.#warnOnce(shortened)
    return shortened
  }

  /** Starts to announce changes. @param firstTags the tags in the node's first alive message */
  follow(serf: Serf, firstTags: Tags): void {
    this.#serf = serf
    this.#announcedJson = JSON.stringify(firstTags)
    void this.announce()
  }

  configure(specs: readonly ServiceSpec[]): void {
    this.#specs = specs
    void this.announce()
  }

  /**
   * Announces the endpoints of labeled containers, which Muster has not started itself.
   * @param routes the value of `ROUTES_TAG`. When this value changes, balancers fetch the routes of the
   *   containers again
   * @returns the containers that do not fit into the tags
   */
  setContainers(containers: readonly ServiceEndpoint[], routes?: string): ServiceEndpoint[] {
    this.#containers = containers
    this.#routes = routes
    const fitting = new Set(this.#fittingContainers().map(({ pool, port }) => `${pool} ${port}`))
    void this.announce()
    return containers.filter(({ pool, port }) => !fitting.has(`${pool} ${port}`))
  }

  /**
   * Replaces one group of the tags about replicas (see `scale.ts`). A change is also sent directly to
   * the hosts that share replicas, because gossip is slow when many members change their tags at once.
   * @param part names the part of the agent that owns this group
   */
  setScaleTags(part: string, tags: Tags): void {
    this.#scaleTags.set(part, tags)
    void this.announce()
  }

  /**
   * Returns how many replicas of one service fit into the tags. The free bytes are split equally among
   * the services with `scale`.
   */
  replicasMax(): number {
    const others = this.#specs.filter(
      ({ scale, hasAutoPort }) => scale === undefined && hasAutoPort === true,
    )
    const bytes =
      encodeTags(longestTags(this.#ownTags, this.#specs, [])).length + others.length * ENDPOINT_BYTES
    const free = Math.max(0, TAGS_BYTES_MAX - bytes - (isBalancer(this.#ownTags) ? BALANCER_BYTES : 0))
    return 1 + Math.floor(free / ENDPOINT_BYTES / Math.max(1, scaledPools(this.#specs).length))
  }

  /** Announces a service as draining until a restart gives it another `Instance.id`. */
  drain(service: string, instanceId: string): void {
    this.#draining.set(service, instanceId)
    this.#undrained.delete(service)
    void this.announce()
  }

  /** Announces a stopping service as ready again, until the next `drain`. */
  undrain(service: string, instanceId: string): void {
    this.#undrained.set(service, instanceId)
    void this.announce()
  }

  /** True if the service's running instance is announced as draining. */
  isDraining({ name, instance }: ServiceStatus): boolean {
    return instance !== undefined && this.#draining.get(name) === instance.id
  }

  /** Like `drain`, but no longer announces the service, so that sticky clients also leave it. */
  withdraw(service: string, instanceId: string): void {
    this.#withdrawn.set(service, instanceId)
    void this.announce()
  }

  /**
   * Replaces the node's own tags, and writes the tags file. Ignores the tags of pools, because
   * only services change them.
   * @throws TagsTooLargeError, or the system's error for the tags file. Then nothing has changed
   */
  async set(tags: Tags): Promise<void> {
    const { supervisor, file } = this.#deps
    const running = supervisor.services().flatMap(({ endpoint }) => endpoint ?? [])
    const all = [...running, ...endpointsOf(this.#specs), ...this.#containers]
    const poolTags = new Set([...all.map(({ pool }) => pool), ...scaledPools(this.#specs)].map(poolTag))
    const isOwn = (key: string) =>
      key !== TRAEFIK_TAG && !poolTags.has(key) && !Object.hasOwn(this.#allScaleTags(), key)
    const ownTags = Object.fromEntries(Object.entries(tags).filter(([key]) => isOwn(key)))
    assertTagsFit(ownTags, this.#specs)
    if (!isDeepStrictEqual(ownTags, this.#ownTags)) await file?.write(ownTags)
    this.#ownTags = ownTags
    await this.announce()
  }

  /**
   * Gossips changed tags, and also sends them directly to the balancers. Resolves when they are
   * gossiped, or after a timeout. Gossip continues after the timeout.
   */
  async announce(): Promise<void> {
    const tags = this.all()
    const text = JSON.stringify(tags)
    if (this.#serf === undefined || text === this.#announcedJson) return
    this.#announcedJson = text
    const scaleJson = JSON.stringify(this.#allScaleTags())
    const self = this.#serf.local().name
    const hosts =
      scaleJson === this.#announcedScaleJson ? [] : hostsOf(this.#serf).filter(name => name !== self)
    this.#announcedScaleJson = scaleJson
    const forTraefik = traefikAgentsIn(this.#serf).filter(name => name !== self)
    try {
      await this.#serf.setTags(tags, {
        directTo: [...new Set([...otherBalancers(this.#serf), ...forTraefik, ...hosts])],
      })
    } catch (failure) {
      this.#deps.log.warn({ reason: messageOf(failure) }, 'the new tags are spreading slowly')
    }
  }

  #warnOnce(announced: Tags): void {
    if (this.#hasWarned) return
    this.#hasWarned = true
    this.#deps.log.warn(
      { announced },
      'the tags are too long, so balancers do not use all servers of this host; give its services consecutive ports, or remove other tags',
    )
  }

  #tagsWithoutPools(): Tags {
    const hasServers = endpointsOf(this.#specs).length + scaledPools(this.#specs).length > 0
    const endsServers = this.#deps.isMainOfContainer === true && hasServers
    const needed = this.#withFittingScaleTags()
    if (this.#routes === undefined && !endsServers) return needed
    const tags = {
      ...needed,
      ...(this.#routes !== undefined && { [ROUTES_TAG]: this.#routes }),
      ...(endsServers && { [CONTAINER_TAG]: '1' }),
    }
    return this.#doFitWith(tags, []) ? tags : needed
  }

  /**
   * Returns the node's own tags, plus each group of `#scaleTags` that still fits. Warns once if a group
   * does not fit. Groups are added in the order in which they were set, so the tags of the local
   * replicas come first.
   */
  #withFittingScaleTags(): Tags {
    let tags: Tags = { ...this.#ownTags, ...(this.#deps.feedsTraefik && { [TRAEFIK_TAG]: '1' }) }
    for (const part of this.#scaleTags.values()) {
      if (this.#doFitWith({ ...tags, ...part }, [])) tags = { ...tags, ...part }
      else if (!this.#hasWarnedOfScale) {
        this.#hasWarnedOfScale = true
        this.#deps.log.warn(
          { missing: Object.keys(part) },
          'the tags of this host are full, so scaling and healing can be late or wrong; remove other tags, or give pools shorter names',
        )
      }
    }
    return tags
  }

  #allScaleTags(): Tags {
    return Object.assign({}, ...this.#scaleTags.values()) as Tags
  }

  /** Returns the containers that fit into the tags. Services come first. */
  #fittingContainers(): OwnEndpoint[] {
    const ownTags = this.#tagsWithoutPools()
    const fitting: ServiceEndpoint[] = []
    for (const container of this.#containers)
      if (this.#doFitWith(ownTags, [...fitting, container])) fitting.push(container)
    return fitting.map(container => ({ ...container, state: 'ready', isLabeled: true }))
  }

  #doFitWith(ownTags: Tags, containers: readonly ServiceEndpoint[]): boolean {
    try {
      assertTagsFit(ownTags, this.#specs, containers)
      return true
    } catch (failure) {
      if (failure instanceof TagsTooLargeError) return false
      throw failure
    }
  }

  #stateOf(status: ServiceStatus): OwnEndpoint['state'] {
    const { name, state, instance } = status
    if (instance === undefined || this.#withdrawn.get(name) === instance.id) return 'down'
    if (this.#undrained.get(name) === instance.id && state === 'stopping') return 'ready'
    if (this.isDraining(status) && (state === 'ready' || state === 'stopping')) return 'draining'
    return state === 'ready' ? 'ready' : 'down'
  }
}

/**
 * A large pool writes its ports as ranges in its tag. Space is reserved for this many of its endpoints.
 */
const RANGES_MIN = 8
/**
 * Estimated sizes in the tags:
 * - `ENDPOINT_BYTES`: one endpoint, such as `+20001!`.
 * - `LOCAL_REPLICAS_BYTES`: a long tag `scale.<name>`.
 * - `BALANCER_BYTES`: the tags about replicas that a balancer usually has.
 */
const ENDPOINT_BYTES = 7
const LOCAL_REPLICAS_BYTES = 40
const BALANCER_BYTES = 80

/**
 * Checks that the tags always fit into 512 bytes. Otherwise, balancers would not see all servers. The
 * check assumes that all services drain, because the tags are longest then.
 *
 * A pool with more than 32 endpoints writes its ports as ranges. The length of its tag then depends on
 * which endpoints are ready, so the check counts only `RANGES_MIN` of them.
 * @throws TagsTooLargeError
 */
export function assertTagsFit(
  ownTags: Tags,
  services: readonly ServiceSpec[],
  containers: readonly ServiceEndpoint[] = [],
): void {
  try {
    encodeTags(longestTags(ownTags, services, containers))
  } catch (failure) {
    if (!(failure instanceof TagsTooLargeError) || services.every(({ scale }) => scale === undefined))
      throw failure
    throw new TagsTooLargeError(
      failure.bytes,
      'Each service with "scale" needs about 70 of them. Put some services on other hosts, shorten their names, or remove node.tags',
    )
  }
}

/**
 * Returns the longest tags that these services can need. For a service with `scale`, it reserves the tag
 * `scale.<name>` and two endpoints.
 */
function longestTags(
  ownTags: Tags,
  services: readonly ServiceSpec[],
  containers: readonly ServiceEndpoint[],
): Tags {
  const pools = groupBy([...endpointsOf(services), ...containers], ({ pool }) => pool)
  const counted = [...pools.values()].flatMap(endpoints =>
    endpoints.length > ENDPOINTS_WITHOUT_RANGES_MAX ? endpoints.slice(0, RANGES_MIN) : endpoints,
  )
  const longest = counted.map((endpoint): OwnEndpoint => ({ ...endpoint, state: 'draining' }))
  const locals = services
    .filter(({ scale }) => scale !== undefined)
    .map(({ name, pool = '' }) => {
      const bytes =
        LOCAL_REPLICAS_BYTES +
        (pool === name ? 0 : pool.length) +
        (pool === '' ? 0 : 2 * ENDPOINT_BYTES)
      return [localReplicasTag(name), '.'.repeat(bytes)] as const
    })
  return withPools(
    { ...ownTags, ...Object.fromEntries(locals) },
    [...pools.keys(), ...scaledPools(services)],
    longest,
  )
}

/** Returns the pools of the services with `scale`. They have a tag also while this host runs no replica. */
function scaledPools(services: readonly ServiceSpec[]): string[] {
  return services.flatMap(({ scale, pool }) => (scale === undefined ? [] : (pool ?? [])))
}

/** Removes endpoints from the longest tag of a pool until all tags fit. */
function shorten(tags: Tags, poolTags: readonly string[]): Tags {
  let shortened = tags
  while (!doFit(shortened)) {
    const lengthOf = (key: string) => shortened[key]?.length ?? 0
    const longest = poolTags.toSorted((a, b) => lengthOf(b) - lengthOf(a))[0]
    if (longest === undefined || lengthOf(longest) === 0) break // `ownTags` are too long
    shortened = { ...shortened, [longest]: shortenPoolTag(shortened[longest] ?? '') }
  }
  return shortened
}

function doFit(tags: Tags): boolean {
  try {
    encodeTags(tags)
    return true
  } catch (error) {
    if (error instanceof TagsTooLargeError) return false
    throw error
  }
}

function endpointsOf(services: readonly ServiceSpec[]): ServiceEndpoint[] {
  return services.flatMap(service => endpointOf(service) ?? [])
}

/** Adds a tag for each pool, empty if no endpoint is up. The default weight 1 is left out. */
function withPools(
  ownTags: Tags,
  pools: readonly string[],
  endpoints: readonly OwnEndpoint[],
  hasRanges?: boolean,
): Tags {
  const tags: Record<string, string> = { ...ownTags }
  for (const pool of new Set(pools)) {
    const up = endpoints.filter(endpoint => endpoint.pool === pool && endpoint.state !== 'down')
    tags[poolTag(pool)] = formatPoolTag(
      up.map(({ port, weight, state, isLabeled }) => ({
        port,
        isLabeled,
        weight: weight === 1 ? undefined : weight,
        state: state === 'draining' ? 'draining' : 'ready',
      })),
      hasRanges,
    )
  }
  return tags
}
