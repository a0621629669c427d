import { isDeepStrictEqual } from 'node:util'
import { type Clock, type Log, messageOf, type Timer } from '../../base/tools/index.ts'
import {
  type Serf,
  TAGS_BYTES_MAX,
  countTagsBytes,
  TagsTooLargeError,
} from '../../gossip/serf/index.ts'
import {
  type ServiceEndpoint,
  type ServiceSpec,
  type ServiceStatus,
  toServiceEndpoint,
  type Supervisor,
} from '../supervisor/index.ts'
import type { TagsFile } from './drivers/tags-file.ts'
import {
  type Announcer,
  type EntryOf,
  formatPoolTag,
  listHostsWithService,
  listOtherBalancers,
  OwnRecord,
  RECORD_LIMITS,
  type RecordCopy,
  type Section,
  listTraefikAgents,
} from '../../cluster/tags/index.ts'
import {
  CONTAINER_TAG,
  poolTag,
  RECORD_TAG,
  STATE_TAG,
  type Tags,
  TRAEFIK_TAG,
} from '../../cluster/tags/tags.ts'

/**
 * All of a member's tags share one size limit. On a host that has services to announce, this many bytes
 * of that limit are reserved for Muster's own tags.
 */
const RESERVED_BYTES = 96
/**
 * The rate limit for announcements, each of which makes every member run a pass of its control loop.
 * After a burst of `burst` announcements, changes are batched into one announcement every `pauseMs`.
 */
const ANNOUNCEMENT_RATE_LIMIT = { burst: 20, pauseMs: 200 }

interface OwnEndpoint extends ServiceEndpoint {
  readonly state: 'down' | 'ready' | 'draining'
  readonly isLabeled?: boolean
}

interface NodeTagsDeps {
  readonly clock: Clock
  readonly log: Log
  readonly supervisor: Pick<Supervisor, 'services'>
  readonly file: TagsFile | undefined
  readonly isMainOfContainer?: boolean
  readonly feedsTraefik?: boolean
}

/**
 * Maintains this node's tags and record, and announces every change to the cluster. The tags consist of
 * the operator's `ownTags` (such as `role`), the tag that carries the record, and, if there is room,
 * `pool.*` tags for Serf's tools.
 */
export class NodeTags {
  readonly #deps: NodeTagsDeps
  #ownTags: Tags
  #specs: readonly ServiceSpec[]
  /** Maps the name of a draining service to its `Instance.id`. */
  readonly #draining = new Map<string, string>()
  /** Maps the name of a service that still runs, but is no longer announced, to its `Instance.id`. */
  readonly #withdrawn = new Map<string, string>()
  /**
   * Maps the name of a service that is being stopped, but should still get new requests, to its
   * `Instance.id`.
   */
  readonly #undrained = new Map<string, string>()
  /** The ready endpoints of labeled containers, which weren't started by Muster. */
  #containers: readonly ServiceEndpoint[] = []
  readonly #record = new OwnRecord()
  /** The digest of the shared state, or an empty string if this node doesn't announce a digest. */
  #stateDigest = ''
  /** Caches the latest result of `computeAllTags`, together with the inputs from which it was computed. */
  #cachedTags: { readonly copy: RecordCopy; readonly baseJson: string; readonly tags: Tags } | undefined
  #serf: Serf | undefined
  #announced: Tags = {}
  /**
   * True if the next announcement contains a change that must also be sent directly to the hosts that
   * run replicas.
   */
  #mustNotifyReplicaHosts = false
  readonly #loggedWarnings = new Set<string>()
  /** The time at which the token bucket that enforces `ANNOUNCEMENT_RATE_LIMIT` will be full again. */
  #bucketFullAtMs = Number.NEGATIVE_INFINITY
  #timer: Timer | undefined

  constructor(ownTags: Tags, specs: readonly ServiceSpec[], deps: NodeTagsDeps) {
    this.#ownTags = ownTags
    this.#specs = specs
    this.#deps = deps
  }

  get ownTags(): Tags {
    return this.#ownTags
  }

  /** The record as of the last announcement. */
  get record(): RecordCopy {
    return this.#record.copy
  }

  /** Returns this node as other members will see it. */
  asSeenByOthers(): Announcer {
    return { tags: this.#ownTags, record: this.record.record }
  }

  /**
   * Updates the record from the supervisor's services, and returns all of this node's tags. Services
   * that still run with an old configuration are included.
   */
  computeAllTags(): Tags {
    const services = this.#deps.supervisor.services()
    this.#setSection('pools', this.#buildPoolsSection(services))
    this.#setSection('coming', this.#buildComingSection(services))
    const { copy } = this.#record
    const { isMainOfContainer = false, feedsTraefik } = this.#deps
    const base = {
      ...this.#ownTags,
      ...(feedsTraefik && { [TRAEFIK_TAG]: '1' }),
      ...(isMainOfContainer && this.#specs.some(({ pool }) => pool) && { [CONTAINER_TAG]: '1' }),
      ...(this.#stateDigest !== '' && { [STATE_TAG]: this.#stateDigest }),
    }
    const baseJson = JSON.stringify(base)
    if (this.#cachedTags?.copy !== copy || this.#cachedTags.baseJson !== baseJson)
      this.#cachedTags = { copy, baseJson, tags: this.#addRecordTags(base) }
    return this.#cachedTags.tags
  }

  /**
   * Starts announcing changes through `serf`.
   * @param firstTags the tags that the node already sent in its first alive message
   */
  startAnnouncing(serf: Serf, firstTags: Tags): void {
    this.#serf = serf
    this.#announced = firstTags
    this.announce()
  }

  configure(specs: readonly ServiceSpec[]): void {
    this.#specs = specs
    this.announce()
  }

  /**
   * Announces the endpoints of labeled containers, which weren't started by Muster.
   * @param attachments the versions of the record's attachments that describe the containers
   */
  setContainers(
    containers: readonly ServiceEndpoint[],
    attachments: ReadonlyMap<string, string> = new Map(),
  ): void {
    this.#containers = containers
    this.#setSection('attachments', attachments)
    this.announce()
  }

  /**
   * Replaces a section of the record, and announces it if it changed. The change is also sent directly
   * to the hosts that run replicas, because gossip is slow when many members change their tags at once.
   */
  setEntries<S extends Exclude<Section, 'pools' | 'coming' | 'attachments'>>(
    section: S,
    entries: ReadonlyMap<string, EntryOf<S>>,
  ): void {
    const before = this.record
    this.#setSection(section, entries)
    if (this.record === before) return
    this.#mustNotifyReplicaHosts = true
    this.announce()
  }

  /**
   * Announces an application's deploy numbers on this host. If neither number is given, the application
   * is removed from the record.
   * @param complete the number of the last completed deploy
   * @param tried the number of the deploy whose release currently runs under a lease
   */
  setDeploy(application: string, complete = 0, tried?: number): void {
    const deploys = new Map(this.record.record.deploys).set(application, { complete, tried })
    if (complete === 0 && tried === undefined) deploys.delete(application)
    this.setEntries('deploys', deploys)
  }

  /**
   * Announces the digest of the shared state.
   * @param digest an empty string removes the digest's tag
   */
  setStateDigest(digest: string): void {
    this.#mustNotifyReplicaHosts ||= digest !== this.#stateDigest
    this.#stateDigest = digest
    this.announce()
  }

  /**
   * Announces a service as draining. This lasts until the service restarts and gets a new
   * `Instance.id`.
   */
  drain(service: string, instanceId: string): void {
    this.#draining.set(service, instanceId)
    this.#undrained.delete(service)
    this.announce()
  }

  /** Announces a stopping service as ready again, until the next `drain`. */
  undrain(service: string, instanceId: string): void {
    this.#undrained.set(service, instanceId)
    this.announce()
  }

  /** True if the service's running instance is announced as draining. */
  isDraining({ name, instance }: ServiceStatus): boolean {
    return instance !== undefined && this.#draining.get(name) === instance.id
  }

  /**
   * Stops announcing a service's instance altogether. Unlike `drain`, this also moves clients with
   * sticky sessions to other servers.
   */
  withdraw(service: string, instanceId: string): void {
    this.#withdrawn.set(service, instanceId)
    this.announce()
  }

  /**
   * Replaces the operator's tags, saves them in the tags file and announces them. Tags that the agent
   * manages itself, such as those of pools, are ignored.
   * @throws TagsTooLargeError, or the system's error if the tags file can't be written. In both cases,
   *   nothing has changed.
   */
  async set(tags: Tags): Promise<void> {
    const agentTagNames = [
      TRAEFIK_TAG,
      CONTAINER_TAG,
      RECORD_TAG,
      STATE_TAG,
      ...[...this.#buildPoolsSection().keys()].map(poolTag),
    ]
    const ownTags = Object.fromEntries(
      Object.entries(tags).filter(([key]) => !agentTagNames.includes(key)),
    )
    assertTagsFit(ownTags, this.#specs)
    if (!isDeepStrictEqual(ownTags, this.#ownTags)) await this.#deps.file?.write(ownTags)
    this.#ownTags = ownTags
    await this.#send()
  }

  /**
   * Announces any changes to the cluster. This normally happens immediately, but is rate-limited during
   * a long series of changes, such as at boot.
   */
  announce(): void {
    const { clock } = this.#deps
    if (this.#timer !== undefined) return
    const pauseMs =
      this.#bucketFullAtMs -
      ANNOUNCEMENT_RATE_LIMIT.burst * ANNOUNCEMENT_RATE_LIMIT.pauseMs -
      clock.nowMs()
    if (pauseMs <= 0) return void this.#send()
    this.#timer = clock.after(pauseMs, () => {
      this.#timer = undefined
      void this.#send()
    })
  }

  /**
   * Gossips the tags if they changed, and also sends them directly to the load balancers and to other
   * members that need them quickly. Resolves once they have been gossiped or after a timeout, in which
   * case gossiping continues in the background.
   */
  async #send(): Promise<void> {
    const tags = this.computeAllTags()
    if (this.#serf === undefined || isDeepStrictEqual(tags, this.#announced)) return
    this.#announced = tags
    this.#bucketFullAtMs =
      Math.max(this.#bucketFullAtMs, this.#deps.clock.nowMs()) + ANNOUNCEMENT_RATE_LIMIT.pauseMs
    const self = this.#serf.local().name
    const hosts = this.#mustNotifyReplicaHosts
      ? listHostsWithService(this.#serf).filter(name => name !== self)
      : []
    this.#mustNotifyReplicaHosts = false
    const forTraefik = listTraefikAgents(this.#serf).filter(name => name !== self)
    try {
      await this.#serf.setTags(tags, {
        directTo: [...new Set([...listOtherBalancers(this.#serf), ...forTraefik, ...hosts])],
      })
    } catch (failure) {
      this.#deps.log.warn(
        { reason: messageOf(failure) },
        "this host's new tags may take longer than usual to reach the other hosts",
      )
    }
  }

  /**
   * Builds the record's `pools` section, which maps each pool to a string that lists its ready and
   * draining endpoints. The default weight of 1 is omitted.
   */
  #buildPoolsSection(services = this.#deps.supervisor.services()): Map<string, string> {
    const weights = new Map(
      this.#specs
        .flatMap(spec => toServiceEndpoint(spec) ?? [])
        .map(own => [`${own.pool} ${own.port}`, own]),
    )
    const running = services.flatMap((status): OwnEndpoint[] => {
      const { endpoint, difference, instance } = status
      // Skip a service that was removed from the configuration and no longer runs. Otherwise this host
      // would still announce the pool, and the pool's last server would postpone stopping to wait for a
      // server that never comes back.
      if (endpoint === undefined || (difference === 'gone' && instance === undefined)) return []
      // Take the weight from the current configuration, because a weight change doesn't restart the
      // service.
      const { weight } = weights.get(`${endpoint.pool} ${endpoint.port}`) ?? endpoint
      return [{ ...endpoint, weight, state: this.#computeEndpointState(status) }]
    })
    const labeled = this.#containers.map(
      (own): OwnEndpoint => ({ ...own, state: 'ready', isLabeled: true }),
    )
    // A service with `scale` announces its pool even while this host runs none of its replicas.
    const configured = this.#specs.flatMap(
      spec => (spec.scale ? spec.pool : toServiceEndpoint(spec)?.pool) ?? [],
    )
    const pools = new Map(configured.map(pool => [pool, '']))
    for (const [pool, endpoints] of Map.groupBy([...running, ...labeled], ({ pool }) => pool)) {
      const up = endpoints.flatMap(({ state, weight, ...endpoint }) =>
        state === 'down' ? [] : { ...endpoint, state, weight: weight === 1 ? undefined : weight },
      )
      pools.set(pool, formatPoolTag(up))
    }
    return pools
  }

  /**
   * Builds the record's `coming` section, which lists the pools whose requests the load balancers
   * should hold because a server is about to start. Only services that own data are listed, because
   * their new instance can't start until the old one has stopped.
   */
  #buildComingSection(services: readonly ServiceStatus[]): Map<string, true> {
    const coming = services.filter(
      status => isExpectedReadySoon(status) && this.#computeEndpointState(status) !== 'ready',
    )
    const pools = this.#specs.flatMap(({ pool, ownsData }) =>
      pool !== undefined && ownsData && coming.some(({ spec }) => spec.pool === pool) ? pool : [],
    )
    return new Map(pools.map(pool => [pool, true]))
  }

  #setSection<S extends Section>(section: S, entries: ReadonlyMap<string, EntryOf<S>>): void {
    if (!this.#record.set(section, entries))
      this.#warnOnce(
        `this host has more than ${RECORD_LIMITS.bytes / 1024} KiB to announce, so the other hosts will miss its changes; move some services to another host`,
      )
  }

  /**
   * Returns the tags in `base`, plus the tags that announce this host's record. If the record contains
   * nothing but pools, one `pool.*` tag for each pool is enough, provided that they fit. Otherwise, the
   * record goes into a single tag, `RECORD_TAG`, and the `pool.*` tags are only added if they leave
   * most of the free space for it.
   */
  #addRecordTags(base: Tags): Tags {
    const { lines, record } = this.record
    const poolTags = Object.fromEntries([...record.pools].map(([pool, text]) => [poolTag(pool), text]))
    const withPools = { ...base, ...poolTags }
    if (lines.length === record.pools.size && countFreeTagBytes(withPools) >= 0) return withPools
    const otherTags =
      countFreeTagBytes(withPools) > 0.6 * Math.max(RESERVED_BYTES, countFreeTagBytes(base))
        ? withPools
        : base
    // Subtract 2 bytes, because msgpack needs a longer length prefix for a long value than for an empty
    // string.
    const value = this.#record.buildTagValue(countFreeTagBytes({ ...otherTags, [RECORD_TAG]: '' }) - 2)
    const tags = { ...otherTags, [RECORD_TAG]: value }
    if (countFreeTagBytes(tags) >= 0) return tags
    this.#warnOnce(
      "this host's tags have reached their size limit, so it cannot announce its services; remove node.tags",
    )
    return this.#ownTags
  }

  #warnOnce(message: string): void {
    if (!this.#loggedWarnings.has(message)) this.#deps.log.warn({}, message)
    this.#loggedWarnings.add(message)
  }

  #computeEndpointState(status: ServiceStatus): OwnEndpoint['state'] {
    const { name, state, instance } = status
    if (instance === undefined || this.#withdrawn.get(name) === instance.id) return 'down'
    if (this.#undrained.get(name) === instance.id && state === 'stopping') return 'ready'
    if (this.isDraining(status) && (state === 'ready' || state === 'stopping')) return 'draining'
    return state === 'ready' ? 'ready' : 'down'
  }
}

/**
 * Asserts that the operator's tags leave enough room for the tags that announce the services.
 * @throws TagsTooLargeError
 */
export function assertTagsFit(ownTags: Tags, services: readonly ServiceSpec[]): void {
  const bytes = countTagsBytes(ownTags)
  if (bytes > TAGS_BYTES_MAX) throw new TagsTooLargeError(bytes)
  const announces = services.some(
    ({ pool, scale, schedule }) => (pool ?? scale ?? schedule) !== undefined,
  )
  if (announces && bytes > TAGS_BYTES_MAX - RESERVED_BYTES)
    throw new TagsTooLargeError(
      bytes,
      `Muster reserves ${RESERVED_BYTES} bytes of that limit for announcing services. Remove node.tags`,
    )
}

/**
 * Returns true if a service is expected to become ready soon, because it is starting for the first time
 * or its old instance is being replaced. The expectation ends once the new instance is ready or has
 * failed once.
 */
function isExpectedReadySoon({ state, difference, failure, wasReady, reason }: ServiceStatus): boolean {
  if (difference !== undefined)
    return difference === 'changed' && (state === 'stopping' || state === 'stopped')
  if (failure !== undefined || wasReady) return false
  if (state !== 'stopped') return state === 'starting'
  return reason === undefined || reason.code === 'volume-taken' || reason.code === 'port-taken'
}

function countFreeTagBytes(tags: Tags): number {
  return TAGS_BYTES_MAX - countTagsBytes(tags)
}
