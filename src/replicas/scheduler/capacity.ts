import {
  backoffMs,
  type Clock,
  HOST_REPLICAS_MAX,
  type Log,
  messageOf,
  type Timer,
} from '../../base/tools/index.ts'
import type { UnschedulableReason } from '../../cluster/tags/local-replicas.ts'
import {
  hasFixedPort,
  computeMemoryReserveBytes,
  type ServiceSpec,
  type Supervisor,
} from '../../host/supervisor/index.ts'

/** Measures the memory of this host. */
export interface HostMemory {
  /** Returns the host's current memory usage. It is cheap enough to call for every decision. */
  now(): { readonly usedBytes: number; readonly totalBytes: number }
  /** Returns the memory of each running instance, by its name. */
  byInstance(): Promise<readonly { readonly name: string; readonly bytes: number }[]>
}

/**
 * The reason why this host can't start a replica of a service. `detail` is the message from Docker or
 * from the replica.
 */
export interface Problem {
  readonly service: string
  readonly unschedulable: UnschedulableReason
  readonly detail: string | undefined
}

const MIB = 2 ** 20
/**
 * The memory that a replica is assumed to need until one has been measured. The first measurement is
 * taken 2 seconds after a replica starts.
 */
const ASSUMED_REPLICA_BYTES = 256 * MIB
/**
 * If no host runs a replica, a host with this much free memory may try to start one. The replica's
 * measured size is ignored in that case, because an old measurement can be wrong.
 */
const FIRST_REPLICA_BYTES_MIN = 64 * MIB
/**
 * The fraction of memory that is kept free so that replicas can grow, in addition to the host's own
 * reserve.
 */
const RESERVE_SHARE = 0.05
const RESERVE_BYTES_MAX = 512 * MIB

export interface CapacityFacts {
  /** The number of replicas on this host, including those that are stopping. */
  readonly replicas: number
  /** True if this host has the service's image. Undefined while the first check or pull still runs. */
  readonly hasImage: boolean | undefined
  /** The free memory, minus the memory that starting replicas will need. */
  readonly freeBytes: number
  readonly totalBytes: number
  readonly replicaBytes: number
  /** True if no host has a replica. */
  readonly isFirst: boolean
}

/** Returns how many more replicas this host can start. If that is 0, also returns the reason. */
export function computeCapacity(
  template: ServiceSpec,
  facts: CapacityFacts,
): { capacity: number; unschedulable: UnschedulableReason | undefined } {
  const { replicas, hasImage, freeBytes, totalBytes, replicaBytes } = facts
  const max = hasFixedPort(template) ? 1 : (template.scale?.max_per_host ?? HOST_REPLICAS_MAX)
  const freeSlots = max - replicas
  const reserveBytes =
    computeMemoryReserveBytes(totalBytes) + Math.min(RESERVE_BYTES_MAX, totalBytes * RESERVE_SHARE)
  const mayTry =
    facts.isFirst &&
    template.mem_limit === undefined &&
    freeBytes - reserveBytes >= FIRST_REPLICA_BYTES_MIN
  const fitting = Math.max(Number(mayTry), Math.floor((freeBytes - reserveBytes) / replicaBytes))
  if (freeSlots <= 0) return { capacity: 0, unschedulable: 'full' }
  if (hasImage !== true)
    return { capacity: 0, unschedulable: hasImage === false ? 'no-image' : undefined }
  if (fitting <= 0) return { capacity: 0, unschedulable: 'no-memory' }
  return { capacity: Math.min(freeSlots, fitting), unschedulable: undefined }
}

/** Returns the memory that one more replica needs: its `mem_limit` if set, else the measured size. */
export function estimateReplicaBytes(template: ServiceSpec, measuredBytes: number | undefined): number {
  return template.mem_limit ?? Math.max(MIB, measuredBytes ?? ASSUMED_REPLICA_BYTES)
}

/**
 * How often to check that the image still exists, because somebody may delete an unused image or Docker
 * may stop.
 */
const IMAGE_CHECK_MS = 30_000
const IMAGE_RETRY_MS_MIN = 2_000

interface ImageDeps {
  readonly clock: Clock
  readonly log: Log
  readonly supervisor: Pick<Supervisor, 'pullServiceImage'>
  readonly onChange: () => void
}

/**
 * Keeps a service's image on this host, so that a lost replica can be replaced even if the registry is
 * unavailable.
 */
export class ImagePuller {
  readonly image: string | undefined
  /** True if the image is on this host. Undefined until the first pull has finished. */
  hasImage: boolean | undefined
  problem: string | undefined
  readonly #template: ServiceSpec
  readonly #deps: ImageDeps
  #failures = 0
  #timer: Timer | undefined
  #isStopped = false

  constructor(template: ServiceSpec, deps: ImageDeps) {
    this.image = template.image
    this.#template = template
    this.#deps = deps
    if (template.image === undefined) this.hasImage = true
    else void this.#pull()
  }

  stop(): void {
    this.#isStopped = true
    this.#timer?.cancel()
  }

  async #pull(): Promise<void> {
    const { clock, log, supervisor, onChange } = this.#deps
    const problem = await supervisor.pullServiceImage(this.#template).then(() => undefined, messageOf)
    if (this.#isStopped) return
    if (problem !== undefined && this.hasImage !== false)
      log.warn(
        { service: this.#template.name, reason: problem },
        'this host cannot start replicas until it has the image; retrying the pull',
      )
    this.problem = problem
    this.hasImage = problem === undefined
    const retryMs = backoffMs({ minMs: IMAGE_RETRY_MS_MIN, maxMs: IMAGE_CHECK_MS }, this.#failures)
    this.#timer = clock.after(this.hasImage ? IMAGE_CHECK_MS : retryMs, () => void this.#pull())
    this.#failures = this.hasImage ? 0 : this.#failures + 1
    onChange()
  }
}
