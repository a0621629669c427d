import { type Clock, HOST_REPLICAS_MAX, type Log, sumOf } from '../../base/tools/index.ts'
import type { PeerQueries } from '../../cluster/peers/index.ts'
import type { Drains } from '../../balancer/drain/index.ts'
import type { BalancerAnnouncement, Peer, LocalReplicas } from '../../cluster/tags/local-replicas.ts'
import type { Applications } from '../applications/index.ts'
import type { OwnService, Replica } from '../placement/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import {
  parseReplicaNumber,
  type ServiceSpec,
  type ServiceStatus,
  type Supervisor,
} from '../../host/supervisor/index.ts'
import { ReplicaStates } from './replica-states.ts'
import { type HostMemory, ImagePuller, estimateReplicaBytes, computeCapacity } from './capacity.ts'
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
  readonly applications: Pick<Applications, 'getDeployState' | 'isTesting'>
  readonly onChange: () => void
  readonly newInstances: Set<string>
}

/** The facts about the cluster and this host that all services share during one pass. */
export interface SharedFacts {
  readonly peers: readonly Peer[]
  /** The announcements of all alive load balancers, including this node if it is one. */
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
   * True if the service was removed from the configuration. Its replicas keep serving until other hosts
   * have replaced them.
   */
  isRemoved = false
  /** The memory usage of the largest replica at the last measurement. */
  #measuredBytes: number | undefined
  /**
   * The memory usage of the largest replica on any other host that is serving the service, as announced
   * in those hosts' records. It stands in for `#measuredBytes` until this host has measured a replica
   * itself.
   */
  #peerReplicaBytes: number | undefined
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

  /** True if the replica states from the last `observe` can't change merely because time passes. */
  get isSteady(): boolean {
    return this.#states.isSteady
  }

  get startMsMax(): number {
    return this.template.ready.timeout ?? START_MS_MAX
  }

  /**
   * Explains why no replica starts: the problem with the image if there is one, or else the last
   * failure of a replica.
   */
  get detail(): string | undefined {
    return this.#image.problem ?? this.#lastFailure
  }

  /** Returns the fields of `LocalReplicas` that placement does not know. */
  factsToAnnounce({
    isDrained,
  }: LocalReplicas): Pick<LocalReplicas, 'megabytes' | 'stopping' | 'concurrency'> {
    // Only announce stopping replicas while the host is drained, because only a host drain waits for
    // them, and every change to the record causes gossip.
    const stopping = isDrained ? this.instances().filter(({ isSurplus }) => isSurplus).length : 0
    return {
      megabytes: Math.ceil((this.#measuredBytes ?? 0) / MIB),
      concurrency: Math.ceil(this.template.scale.concurrency ?? 0),
      stopping: Math.min(stopping, HOST_REPLICAS_MAX),
    }
  }

  get #replicaBytes(): number {
    return estimateReplicaBytes(this.template, this.#peerReplicaBytes ?? this.#measuredBytes)
  }

  configure(template: Template): void {
    this.template = template
    if (template.image === this.#image.image) return
    this.#image.stop()
    this.#image = new ImagePuller(template, this.#deps)
  }

  /**
   * Returns `on` if a deploy is testing the service on this host, and undefined if not. Returns `off`
   * if a deploy would test it but the operator has scaled it to 0. The deploy respects that, because a
   * worker may have been stopped to prevent damage.
   */
  getDeployTestState(override: number | undefined): 'on' | 'off' | undefined {
    if (!this.#deps.applications.isTesting(this.name)) return undefined
    return (override ?? this.template.scale.max) === 0 ? 'off' : 'on'
  }

  instances(): ServiceStatus[] {
    return this.#deps.supervisor.replicasOf(this.name)
  }

  /** Returns the memory to reserve for the replicas that are still starting. */
  computeReservedBytes(): number {
    const starting = this.instances().filter(({ state }) => state !== 'ready' && state !== 'stopping')
    return starting.length * this.#replicaBytes
  }

  recordMemoryUsage(measured: Awaited<ReturnType<HostMemory['byInstance']>>): void {
    const own = measured.filter(({ name }) => parseReplicaNumber(this.name, name) !== undefined)
    const bytes = Math.max(0, ...own.map(instance => instance.bytes))
    // Ignore small changes, because every new value is saved to disk and gossiped.
    const known = this.#measuredBytes ?? 0
    if (bytes > known * 1.1 || (bytes > 0 && bytes < known / 2)) this.#measuredBytes = bytes
  }

  observe({ peers, balancers, freeBytes, totalBytes, isLeaving, override }: SharedFacts): OwnService {
    const { serf, drains, applications } = this.#deps
    const { name, pool, scale, application } = this.template
    const instances = this.instances()
    const serving = listAlivePeerReplicas(peers, name).filter(local => local.serving > 0)
    const isMeasuring = instances.length > 0 && this.#measuredBytes !== undefined
    const heardBytes = MIB * Math.max(0, ...serving.map(local => local.megabytes))
    this.#peerReplicaBytes = isMeasuring || heardBytes === 0 ? undefined : heardBytes
    // A replica that an operator drained keeps running, so that they can inspect it, but it isn't
    // counted.
    const counted = instances.filter(status => status.isSurplus || !drains.isInstanceDrained(status))
    const isDown = ({ endpoint }: ServiceStatus) =>
      balancers.length > 0 &&
      balancers.every(view => view.isDown(`${serf.local().name}:${endpoint?.port}`))
    const replicas = this.#states.deriveReplicas(counted, isDown)
    this.#recordFailure(instances, replicas)
    const capacity = computeCapacity(this.template, {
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
      keepsOne: this.getDeployTestState(override) === 'on',
      startMsMax: this.startMsMax,
      replicas,
      ...capacity,
      isDrained: isLeaving || this.isRemoved || this.#isDrained(peers),
      ...(application === undefined
        ? { deploy: 0, isOutdated: false }
        : applications.getDeployState(application)),
    }
  }

  toSaved(): SavedService {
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
    const drain = drains.findForHost(serf.local().name, pool)
    if (drain === undefined || drain.forced) return drain !== undefined
    return peers.some(
      peer => peer.status === 'alive' && peer.locals.has(name) && !drains.findForHost(peer.name, pool),
    )
  }

  /** Remembers why a replica has failed, because placement soon removes the failed replica. */
  #recordFailure(instances: readonly ServiceStatus[], replicas: readonly Replica[]): void {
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
export function listUndrainedPeerReplicas(peers: readonly Peer[], service: string): LocalReplicas[] {
  return listAlivePeerReplicas(peers, service).filter(({ isDrained }) => !isDrained)
}

function listAlivePeerReplicas(peers: readonly Peer[], service: string): LocalReplicas[] {
  return peers.flatMap(({ status, locals }) => (status === 'alive' ? (locals.get(service) ?? []) : []))
}

/**
 * Returns true while this host is serving replicas that other hosts will replace. Returns false if no
 * replica is left, or if no other host can take them over.
 */
export function isAwaitingReplacementReplicas(
  own: LocalReplicas,
  others: readonly LocalReplicas[],
): boolean {
  // A host in backoff after failed starts announces no capacity, but it still starts a replica if no
  // other host can.
  const isLastResort = ({ unschedulable, failed }: LocalReplicas) =>
    unschedulable === 'starts-fail' && failed === 0
  const isOneComing =
    sumOf(others, 'starting') + sumOf(others, 'capacity') > 0 || others.some(isLastResort)
  return own.serving > 0 && (isOneComing || sumOf(others, 'serving') + own.serving > own.desired)
}
