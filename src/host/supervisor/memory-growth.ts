/** Decides which instance is killed when the host is nearly out of memory (docs/decisions/0063). */
import { sumOf } from '../../base/tools/index.ts'

export interface HostMemory {
  readonly usedBytes: number
  readonly totalBytes: number
}

export interface InstanceMemory {
  /**
   * The service name, which all replicas share. It lets a new instance be compared with the service's
   * other or previous instances.
   */
  readonly service: string
  readonly instanceId: string
  readonly bytes: number
  readonly isReady: boolean
  readonly ownsData: boolean
}

interface UsualSize {
  readonly service: string
  /** The instance's smallest size since it became ready. Comparing against it reveals a slow leak. */
  readonly leastBytes: number
  /**
   * A moving average of the instance's size over about `RECENT_MS`. Comparing against it reveals a
   * sudden surge.
   */
  readonly recentBytes: number
}

const RECENT_MS = 600_000
/**
 * The factor by which recent growth outweighs older growth. Recent growth is the more likely cause of a
 * memory shortage, because most programs grow during their first hours anyway.
 */
const RECENT_WEIGHT = 4
/**
 * When choosing an instance to kill, the memory growth of a service that stores data is multiplied by
 * this factor. It is below 1 because restarting such a service is more costly.
 */
const DATA_WEIGHT = 0.5

/**
 * Returns how many bytes of memory must stay available. With less, the kernel evicts the code of
 * running programs from the page cache, and they all stall. For comparison, earlyoom reserves 10 % and
 * the kubelet 100 MiB.
 */
export function computeMemoryReserveBytes(totalBytes: number): number {
  return Math.min(totalBytes / 10, 128 * 2 ** 20)
}

/** Returns true if the available memory is less than four times the reserve. */
export function isLowOnMemory({ usedBytes, totalBytes }: HostMemory): boolean {
  return totalBytes - usedBytes < 4 * computeMemoryReserveBytes(totalBytes)
}

/**
 * Returns how many bytes are available beyond the reserve. If the result is negative, the instance that
 * caused the shortage is killed.
 */
export function computeSpareBytes({ usedBytes, totalBytes }: HostMemory): number {
  return totalBytes - usedBytes - computeMemoryReserveBytes(totalBytes)
}

/**
 * Tracks the memory use of all instances, in order to choose one to kill when memory runs out. The
 * choice is based on growth, because the largest instance is often not the cause.
 */
export class MemoryGrowth {
  /**
   * The usual size of each instance, keyed by instance ID. Entries for exited instances are kept until
   * another instance of the same service is ready.
   */
  #usual = new Map<string, UsualSize>()
  /**
   * The moving average of the memory that is used by everything on the host other than the instances.
   */
  #othersBytes: number | undefined
  #lastMs = 0

  /**
   * Records a sample of the memory use of the host and its instances.
   * @param services the names of all services, including those that aren't currently running
   */
  add(
    host: HostMemory,
    instances: readonly InstanceMemory[],
    services: ReadonlySet<string>,
    nowMs: number,
  ): void {
    const share = Math.min(1, (nowMs - this.#lastMs) / RECENT_MS)
    const average = (before: number | undefined, bytes: number) =>
      before === undefined ? bytes : before + share * (bytes - before)
    this.#lastMs = nowMs
    this.#othersBytes = average(this.#othersBytes, host.usedBytes - sumOf(instances, 'bytes'))
    const next = new Map<string, UsualSize>()
    for (const instance of instances) {
      const { service, instanceId, bytes, isReady } = instance
      const previousSize = this.#usual.get(instanceId)
      if (isReady) {
        const leastBytes = Math.min(previousSize?.leastBytes ?? bytes, bytes)
        const recentBytes = average(this.#findUsualSize(instance)?.recentBytes, bytes)
        next.set(instanceId, { service, leastBytes, recentBytes })
      } else if (previousSize) next.set(instanceId, previousSize)
    }
    const running = new Set([...next.values()].map(({ service }) => service))
    const former = [...this.#usual].filter(
      ([, { service }]) => services.has(service) && !running.has(service),
    )
    this.#usual = new Map([...former, ...next])
  }

  /**
   * Finds the instance to kill: the one that has grown the most or, failing that, a newly added replica
   * that doesn't fit in memory.
   * @returns undefined if memory isn't low, if no instance qualifies, or if other programs (such as a
   *   build) have grown more. The choice is then left to the kernel.
   */
  findInstanceToKill(
    host: HostMemory,
    instances: readonly InstanceMemory[],
  ): InstanceMemory | undefined {
    if (!isLowOnMemory(host) || this.#othersBytes === undefined) return undefined
    const othersGrowth =
      RECENT_WEIGHT * (host.usedBytes - sumOf(instances, 'bytes') - this.#othersBytes)
    const growthMin = Math.max(computeMemoryReserveBytes(host.totalBytes), othersGrowth)
    const largestBy = (
      usualOf: (instance: InstanceMemory) => UsualSize | undefined,
      among = instances,
    ) =>
      among
        .map(instance => ({ instance, growth: computeWeightedGrowth(instance, usualOf(instance)) }))
        .sort((a, b) => b.growth - a.growth)
        .find(({ growth }) => growth > growthMin)?.instance
    const isKnown = ({ instanceId }: InstanceMemory) => this.#usual.has(instanceId)
    const running = new Set(instances.filter(isKnown).map(({ service }) => service))
    const added = instances.filter(instance => !isKnown(instance) && running.has(instance.service))
    return largestBy(instance => this.#findUsualSize(instance)) ?? largestBy(() => undefined, added)
  }

  /**
   * Returns the usual size of an instance. A new instance has no history, so the usual size of its
   * service's largest replica is used instead.
   */
  #findUsualSize({ service, instanceId }: InstanceMemory): UsualSize | undefined {
    return (
      this.#usual.get(instanceId) ??
      [...this.#usual.values()]
        .filter(usual => usual.service === service)
        .sort((a, b) => b.recentBytes - a.recentBytes)[0]
    )
  }
}

function computeWeightedGrowth(
  { bytes, ownsData }: InstanceMemory,
  usual: UsualSize | undefined,
): number {
  const { leastBytes = 0, recentBytes = 0 } = usual ?? {}
  const growth = bytes - leastBytes + (RECENT_WEIGHT - 1) * (bytes - recentBytes)
  return ownsData ? DATA_WEIGHT * growth : growth
}
