import { isDeepStrictEqual } from 'node:util'
import { type Clock, groupBy, type Log, messageOf, type Timer } from '../../base/tools/index.ts'
import { type Serf, TAGS_BYTES_MAX, tagsBytesOf, TagsTooLargeError } from '../../gossip/serf/index.ts'
import {
  type ServiceEndpoint,
  type ServiceSpec,
  type ServiceStatus,
  endpointOf,
  type Supervisor,
} from '../supervisor/index.ts'
import type { TagsFile } from './drivers/tags-file.ts'
import {
  type Announcer,
  type EntryOf,
  formatPoolTag,
  hostsOf,
  otherBalancers,
  OwnRecord,
  RECORD_LIMITS,
  type RecordCopy,
  type Section,
  traefikAgentsIn,
} from '../../cluster/tags/index.ts'
import {
  CONTAINER_TAG,
  poolTag,
  RECORD_TAG,
  STATE_TAG,
  type Tags,
  TRAEFIK_TAG,
} from '../../cluster/tags/tags.ts'

/** The bytes that the tags of Muster need at least, on a host with servers or replicas. */
const RESERVED_BYTES = 96
/** Each announcement costs each member a pass. So after `burst` of them, changes are collected for `pauseMs`. */
const PACE = { burst: 20, pauseMs: 200 }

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
 * The tags and the record of this node. The tags are `ownTags`, such as `role`, the record's tag, and `pool.*` tags
 * for Serf's tools while there is room. Every change is announced to the cluster.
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
  readonly #record = new OwnRecord()
  /** The digest of the shared state, or an empty text if this node announces none. */
  #stateDigest = ''
  /** The last result of `all`, and what it was made of. */
  #last: { readonly copy: RecordCopy; readonly baseJson: string; readonly tags: Tags } | undefined
  #serf: Serf | undefined
  #announced: Tags = {}
  /** True if a change is not announced yet that the hosts of replicas must know. */
  #hasNewsForHosts = false
  #hasWarned = false
  /** The state of a token bucket for `PACE`: the time at which it is full again. */
  #paidAtMs = Number.NEGATIVE_INFINITY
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
  announcer(): Announcer {
    return { tags: this.#ownTags, record: this.record.record }
  }

  /** Returns all current tags. They include services that still run with an old configuration. */
  all(): Tags {
    const services = this.#deps.supervisor.services()
    this.#setSection('pools', this.#pools(services))
    this.#setSection('coming', this.#coming(services))
    const { copy } = this.#record
    const { isMainOfContainer = false, feedsTraefik } = this.#deps
    const base = {
      ...this.#ownTags,
      ...(feedsTraefik && { [TRAEFIK_TAG]: '1' }),
      ...(isMainOfContainer && this.#specs.some(({ pool }) => pool) && { [CONTAINER_TAG]: '1' }),
      ...(this.#stateDigest !== '' && { [STATE_TAG]: this.#stateDigest }),
    }
    const baseJson = JSON.stringify(base)
    if (this.#last?.copy !== copy || this.#last.baseJson !== baseJson)
      this.#last = { copy, baseJson, tags: this.#withRecord(base) }
    return this.#last.tags
  }

  /** Starts to announce changes. @param firstTags the tags in the node's first alive message */
  follow(serf: Serf, firstTags: Tags): void {
    this.#serf = serf
    this.#announced = firstTags
    this.announce()
  }

  configure(specs: readonly ServiceSpec[]): void {
    this.#specs = specs
    this.announce()
  }

  /**
   * Announces the endpoints of labeled containers, which Muster has not started itself.
   * @param attachments the versions of the documents that describe them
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
   * Replaces a section of the record. A change is also sent directly to the hosts that share replicas,
   * because gossip is slow when many members change their tags at once.
   */
  setEntries<S extends Exclude<Section, 'pools' | 'coming' | 'attachments'>>(
    section: S,
    entries: ReadonlyMap<string, EntryOf<S>>,
  ): void {
    const before = this.record
    this.#setSection(section, entries)
    if (this.record === before) return
    this.#hasNewsForHosts = true
    this.announce()
  }

  /** Announces the numbers of an application's deploys. Without any, the host lacks the application. */
  setDeploy(application: string, complete = 0, tried?: number): void {
    const deploys = new Map(this.record.record.deploys).set(application, { complete, tried })
    if (complete === 0 && tried === undefined) deploys.delete(application)
    this.setEntries('deploys', deploys)
  }

  /** @param digest an empty one removes the tag */
  setStateDigest(digest: string): void {
    this.#hasNewsForHosts ||= digest !== this.#stateDigest
    this.#stateDigest = digest
    this.announce()
  }

  /** Announces a service as draining until a restart gives it another `Instance.id`. */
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

  /** Like `drain`, but no longer announces the service, so that sticky clients also leave it. */
  withdraw(service: string, instanceId: string): void {
    this.#withdrawn.set(service, instanceId)
    this.announce()
  }

  /**
   * Replaces the node's own tags, and writes the tags file. Ignores the tags of pools, because
   * only services change them.
   * @throws TagsTooLargeError, or the system's error for the tags file. Then nothing has changed
   */
  async set(tags: Tags): Promise<void> {
    const ofAgent = [
      TRAEFIK_TAG,
      CONTAINER_TAG,
      RECORD_TAG,
      STATE_TAG,
      ...[...this.#pools().keys()].map(poolTag),
    ]
    const ownTags = Object.fromEntries(Object.entries(tags).filter(([key]) => !ofAgent.includes(key)))
    assertTagsFit(ownTags, this.#specs)
    if (!isDeepStrictEqual(ownTags, this.#ownTags)) await this.#deps.file?.write(ownTags)
    this.#ownTags = ownTags
    await this.#send()
  }

  /** Announces what has changed. That is at once, except in a long series of changes, such as a boot. */
  announce(): void {
    const { clock } = this.#deps
    if (this.#timer !== undefined) return
    const pauseMs = this.#paidAtMs - PACE.burst * PACE.pauseMs - clock.nowMs()
    if (pauseMs <= 0) return void this.#send()
    this.#timer = clock.after(pauseMs, () => {
      this.#timer = undefined
      void this.#send()
    })
  }

  /**
   * Gossips changed tags, and also sends them directly to the balancers. Resolves when they are
   * gossiped, or after a timeout. Gossip continues after the timeout.
   */
  async #send(): Promise<void> {
    const tags = this.all()
    if (this.#serf === undefined || isDeepStrictEqual(tags, this.#announced)) return
    this.#announced = tags
    this.#paidAtMs = Math.max(this.#paidAtMs, this.#deps.clock.nowMs()) + PACE.pauseMs
    const self = this.#serf.local().name
    const hosts = this.#hasNewsForHosts ? hostsOf(this.#serf).filter(name => name !== self) : []
    this.#hasNewsForHosts = false
    const forTraefik = traefikAgentsIn(this.#serf).filter(name => name !== self)
    try {
      await this.#serf.setTags(tags, {
        directTo: [...new Set([...otherBalancers(this.#serf), ...forTraefik, ...hosts])],
      })
    } catch (failure) {
      this.#deps.log.warn(
        { reason: messageOf(failure) },
        "this host's new tags may take longer than usual to reach the other hosts",
      )
    }
  }

  /** Maps each pool to its ready and draining endpoints, as text. The default weight 1 is left out. */
  #pools(services = this.#deps.supervisor.services()): Map<string, string> {
    const weights = new Map(
      this.#specs.flatMap(spec => endpointOf(spec) ?? []).map(own => [`${own.pool} ${own.port}`, own]),
    )
    const running = services.flatMap((status): OwnEndpoint[] => {
      const { endpoint, difference, instance } = status
      // The empty entry of a removed service would make the pool's last server wait for it.
      if (endpoint === undefined || (difference === 'gone' && instance === undefined)) return []
      // A new weight needs no restart.
      const { weight } = weights.get(`${endpoint.pool} ${endpoint.port}`) ?? endpoint
      return [{ ...endpoint, weight, state: this.#stateOf(status) }]
    })
    const labeled = this.#containers.map(
      (own): OwnEndpoint => ({ ...own, state: 'ready', isLabeled: true }),
    )
    // A service with `scale` has its pool also while this host runs no replica.
    const configured = this.#specs.flatMap(
      spec => (spec.scale ? spec.pool : endpointOf(spec)?.pool) ?? [],
    )
    const pools = new Map(configured.map(pool => [pool, '']))
    for (const [pool, endpoints] of groupBy([...running, ...labeled], ({ pool }) => pool)) {
      const up = endpoints.flatMap(({ state, weight, ...endpoint }) =>
        state === 'down' ? [] : { ...endpoint, state, weight: weight === 1 ? undefined : weight },
      )
      pools.set(pool, formatPoolTag(up))
    }
    return pools
  }

  /** Returns the pools whose requests should wait for a server with data. It cannot start beside the old one. */
  #coming(services: readonly ServiceStatus[]): Map<string, true> {
    const coming = services.filter(status => isComing(status) && this.#stateOf(status) !== 'ready')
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

  /** Adds the `pool.*` tags if they say all and fit. Otherwise adds the record's tag, and those only if they leave it most of the room. */
  #withRecord(base: Tags): Tags {
    const { lines, record } = this.record
    const poolTags = Object.fromEntries([...record.pools].map(([pool, text]) => [poolTag(pool), text]))
    const withPools = { ...base, ...poolTags }
    if (lines.length === record.pools.size && freeBytesIn(withPools) >= 0) return withPools
    const others =
      freeBytesIn(withPools) > 0.6 * Math.max(RESERVED_BYTES, freeBytesIn(base)) ? withPools : base
    // The length of a long value takes two more bytes.
    const value = this.#record.tag(freeBytesIn({ ...others, [RECORD_TAG]: '' }) - 2)
    const tags = { ...others, [RECORD_TAG]: value }
    if (freeBytesIn(tags) >= 0) return tags
    this.#warnOnce(
      "this host's tags have reached their size limit, so it cannot announce its services; remove node.tags",
    )
    return this.#ownTags
  }

  #warnOnce(sentence: string): void {
    if (!this.#hasWarned) this.#deps.log.warn({}, sentence)
    this.#hasWarned = true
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
 * Checks that the operator's tags leave room for those of the services.
 * @throws TagsTooLargeError
 */
export function assertTagsFit(ownTags: Tags, services: readonly ServiceSpec[]): void {
  const bytes = tagsBytesOf(ownTags)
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

/** True from the stop of a replaced instance, until its successor is ready or has failed once. */
function isComing({ state, difference, failure, wasReady, reason }: ServiceStatus): boolean {
  if (difference !== undefined)
    return difference === 'changed' && (state === 'stopping' || state === 'stopped')
  if (failure !== undefined || wasReady) return false
  if (state !== 'stopped') return state === 'starting'
  return reason === undefined || reason.code === 'volume-taken' || reason.code === 'port-taken'
}

function freeBytesIn(tags: Tags): number {
  return TAGS_BYTES_MAX - tagsBytesOf(tags)
}
