import { type Clock, HOST_REPLICAS_MAX, type Log, sumOf } from '../../base/tools/index.ts'
import type { PeerQueries } from '../../cluster/peers/index.ts'
import type { Drains } from '../../balancer/drain/index.ts'
import type { BalancerAnnouncement, Peer, LocalReplicas } from '../../cluster/tags/local-replicas.ts'
import type { Applications } from '../applications/index.ts'
import type { OwnService, Replica } from '../placement/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import {
  replicaNumber,
  type ServiceSpec,
  type ServiceStatus,
  type Supervisor,
} from '../../host/supervisor/index.ts'
import { ReplicaStates } from './replica-states.ts'
import { type HostMemory, ImagePuller, replicaBytesOf, capacityFor } from './capacity.ts'
import type { SavedService } from './saved.ts'
import { toSentence } from './sentences.ts'

export type Template = ServiceSpec & { readonly scale: NonNullable<ServiceSpec['scale']> }

interface ServiceDeps {
  readonly clock: Clock
  readonly log: Log
  readonly serf: Pick<Serf, 'members' | 'local' | 'onChange'>
  readonly peers: PeerQueries
  readonly supervisor: Supervisor
  readonly drains: Drains
  readonly applications: Pick<Applications, 'versionOf' | 'isTried'>
  readonly onChange: () => void
  readonly newInstances: Set<string>
}

/** The facts of the cluster and the host that all services share in one pass. */
export interface SharedFacts {
  readonly peers: readonly Peer[]
  /** The views of all alive balancers. This node can be one of them. */
  readonly balancers: readonly BalancerAnnouncement[]
  readonly freeBytes: number
  readonly totalBytes: number
  readonly isLeaving: boolean
  readonly override: number | undefined
}

/** The default of `ready.timeout`. */
const START_MS_MAX = 60_000
const MIB = 2 ** 20

/** One service with `scale` on this host. */
export class ScaledService {
  template: Template
  /**
   * The service is no longer in the configuration. Its replicas serve until other hosts have replaced
   * them.
   */
  isRemoved = false
  /** The memory of the largest replica at the last measurement. */
  #measuredBytes: number | undefined
  /**
   * The largest memory use of a replica, as announced by the other hosts with serving replicas. It is
   * set only while this host has no measured replica of its own.
   */
  #heardBytes: number | undefined
  readonly #deps: ServiceDeps
  readonly #states: ReplicaStates
  #image: ImagePuller
  #lastFailure: string | undefined
  /** The replica that `#lastFailure` is about. */
  #failedName: string | undefined

  constructor(template: Template, saved: SavedService | undefined, deps: ServiceDeps) {
    this.template = template
    this.#measuredBytes = saved?.bytes
    this.#deps = deps
    this.#states = new ReplicaStates(deps, this.instances())
    this.#image = new ImagePuller(template, deps)
  }

  get name(): string {
    return this.template.name
  }

  /** True if the time alone changes no replica of the last `observe`. */
  get isAtRest(): boolean {
    return this.#states.isAtRest
  }

  get startMsMax(): number {
    return this.template.ready.timeout ?? START_MS_MAX
  }

  /**
   * The reason why no replica starts: the problem with the image, or else the last failure of a replica.
   */
  get detail(): string | undefined {
    return this.#image.problem ?? this.#lastFailure
  }

  /** Returns the fields of `LocalReplicas` that placement does not know. */
  factsToAnnounce({
    isDrained,
  }: LocalReplicas): Pick<LocalReplicas, 'megabytes' | 'stopping' | 'concurrency'> {
    // Only a drain of the host waits for them, and each change of the record is gossiped.
    const stopping = isDrained ? this.instances().filter(({ isSurplus }) => isSurplus).length : 0
    return {
      megabytes: Math.ceil((this.#measuredBytes ?? 0) / MIB),
      concurrency: Math.ceil(this.template.scale.concurrency ?? 0),
      stopping: Math.min(stopping, HOST_REPLICAS_MAX),
    }
  }

  get #replicaBytes(): number {
    return replicaBytesOf(this.template, this.#heardBytes ?? this.#measuredBytes)
  }

  configure(template: Template): void {
    this.template = template
    if (template.image === this.#image.image) return
    this.#image.stop()
    this.#image = new ImagePuller(template, this.#deps)
  }

  /**
   * Says whether a deploy tries the service on this host. `off`: it would, but the operator has set the number
   * to 0. That is obeyed, because a worker may have been stopped to prevent harm.
   */
  trial(override: number | undefined): 'on' | 'off' | undefined {
    if (!this.#deps.applications.isTried(this.name)) return undefined
    return (override ?? this.template.scale.max) === 0 ? 'off' : 'on'
  }

  instances(): ServiceStatus[] {
    return this.#deps.supervisor.replicasOf(this.name)
  }

  /** Returns the memory to reserve for the replicas that are still starting. */
  promisedBytes(): number {
    const starting = this.instances().filter(({ state }) => state !== 'ready' && state !== 'stopping')
    return starting.length * this.#replicaBytes
  }

  noteMemory(measured: Awaited<ReturnType<HostMemory['byInstance']>>): void {
    const own = measured.filter(({ name }) => replicaNumber(this.name, name) !== undefined)
    const bytes = Math.max(0, ...own.map(instance => instance.bytes))
    // Each new value is saved and gossiped, so small changes do not count.
    const known = this.#measuredBytes ?? 0
    if (bytes > known * 1.1 || (bytes > 0 && bytes < known / 2)) this.#measuredBytes = bytes
  }

  observe({ peers, balancers, freeBytes, totalBytes, isLeaving, override }: SharedFacts): OwnService {
    const { serf, drains, applications } = this.#deps
    const { name, pool, scale, application } = this.template
    const instances = this.instances()
    const serving = aliveHosts(peers, name).filter(local => local.serving > 0)
    const isMeasuring = instances.length > 0 && this.#measuredBytes !== undefined
    const heardBytes = MIB * Math.max(0, ...serving.map(local => local.megabytes))
    this.#heardBytes = isMeasuring || heardBytes === 0 ? undefined : heardBytes
    // An operator may want to look into a replica that is out of traffic. It runs on, and does not count.
    const counted = instances.filter(status => status.isSurplus || !drains.hasInstance(status))
    const isDown = ({ endpoint }: ServiceStatus) =>
      balancers.length > 0 &&
      balancers.every(view => view.isDown(`${serf.local().name}:${endpoint?.port}`))
    const replicas = this.#states.of(counted, isDown)
    this.#noteFailure(instances, replicas)
    const capacity = capacityFor(this.template, {
      replicas: new Set(instances.map(status => status.name)).size,
      hasImage: this.#image.hasImage,
      freeBytes,
      totalBytes,
      replicaBytes: this.#replicaBytes,
      isFirst: instances.length + serving.length === 0,
    })
    return {
      name,
      pool,
      min: scale.min,
      max: scale.max,
      override,
      keepsOne: this.trial(override) === 'on',
      startMsMax: this.startMsMax,
      replicas,
      ...capacity,
      isDrained: isLeaving || this.isRemoved || this.#isDrained(peers),
      ...(application === undefined
        ? { deploy: 0, isOutdated: false }
        : applications.versionOf(application)),
    }
  }

  saved(): SavedService {
    return { name: this.name, bytes: this.#measuredBytes }
  }

  stop(): void {
    this.#states.stop()
    this.#image.stop()
  }

  /**
   * True if an operator has drained this host. A drain without `--force` is ignored while all other
   * hosts are gone or drained, so that the service stays up.
   */
  #isDrained(peers: readonly Peer[]): boolean {
    const { serf, drains } = this.#deps
    const { name, pool } = this.template
    const drain = drains.ofHost(serf.local().name, pool)
    if (drain === undefined || drain.forced) return drain !== undefined
    return peers.some(
      peer => peer.status === 'alive' && peer.locals.has(name) && !drains.ofHost(peer.name, pool),
    )
  }

  /** Remembers why a replica has failed, because placement soon removes the failed replica. */
  #noteFailure(instances: readonly ServiceStatus[], replicas: readonly Replica[]): void {
    const failed = instances.find(({ state }) => state === 'backoff' || state === 'quarantined')
    if (failed?.failure !== undefined) {
      this.#lastFailure = toSentence(failed.failure.reason)
      this.#failedName = failed.name
    } else if (replicas.some(({ name, state }) => name === this.#failedName && state === 'serving'))
      this.#lastFailure = this.#failedName = undefined
    if (this.#states.isUnreachable) this.#lastFailure = toSentence({ code: 'replica-unreachable' })
  }
}

/** Returns the local replicas of a service on each other host that is alive and not drained. */
export function stayingHosts(peers: readonly Peer[], service: string): LocalReplicas[] {
  return aliveHosts(peers, service).filter(({ isDrained }) => !isDrained)
}

function aliveHosts(peers: readonly Peer[], service: string): LocalReplicas[] {
  return peers.flatMap(({ status, locals }) => (status === 'alive' ? (locals.get(service) ?? []) : []))
}

/**
 * True while this host serves replicas that other hosts will replace. False if no replica is left, or if
 * no other host can take them.
 */
export function isHandingOver(own: LocalReplicas, others: readonly LocalReplicas[]): boolean {
  // A barred host announces no capacity, but it starts a replica that no other host can take.
  const isLastResort = ({ unschedulable, failed }: LocalReplicas) =>
    unschedulable === 'starts-fail' && failed === 0
  const isOneComing =
    sumOf(others, 'starting') + sumOf(others, 'capacity') > 0 || others.some(isLastResort)
  return own.serving > 0 && (isOneComing || sumOf(others, 'serving') + own.serving > own.desired)
}
