import { type Clock, OOM_SCORES, setOomScore, sleep } from '../../../base/tools/index.ts'
import {
  type HostMemory,
  isLowOnMemory,
  MemoryGrowth,
  computeMemoryReserveBytes,
  computeSpareBytes,
} from '../memory-growth.ts'
import { chooseOomScore, type ServiceSpec } from '../spec.ts'
import type { ServiceStatus } from '../status.ts'
import type { Supervisor } from './supervisor.ts'

interface MemoryLimitsDeps {
  readonly clock: Clock
  readonly supervisor: Supervisor
  readonly measureMemory: (
    services: readonly ServiceStatus[],
  ) => Promise<{ instanceId: string; bytes: number; pids: readonly number[] }[]>
}

interface GuardDeps extends MemoryLimitsDeps {
  readonly readMemory: () => HostMemory
}

/**
 * The pause between two memory samples is `timesSample` times the duration of the last sample, clamped
 * between `msMin` and `msMax`. A sample reads all of /proc, so it is slow on a host with many
 * processes.
 */
const PAUSE = { msMin: 500, msMax: 2_000, timesSample: 50 }
/**
 * The pause between two checks of the host's memory. It is the time that a program allocating
 * `bytesPerMs` would need to reach the memory reserve, clamped between `msMin` and `msMax`. earlyoom
 * uses the same approach.
 */
const HOST_PAUSE = { msMin: 50, msMax: 1_000, bytesPerMs: 2 * 2 ** 20 }
/** The pause between two samples of all instances, while the host has enough memory. */
const GROWTH_SAMPLE_MS = 15_000
/** How long to give the kernel to free the memory of a killed instance. */
const FREE_MS = 500

/**
 * Periodically measures the memory of each ready or stopping instance that has a `mem_limit`, and
 * reports it to the supervisor. Runs until `signal` aborts.
 */
export async function watchMemoryLimits(
  { clock, supervisor, measureMemory }: MemoryLimitsDeps,
  signal: AbortSignal,
): Promise<void> {
  const limited = () =>
    supervisor
      .services()
      .filter(({ spec }) => spec.mem_limit !== undefined)
      .filter(({ state }) => state === 'ready' || state === 'stopping')
  const pauseAfter = (tookMs: number) =>
    Math.min(PAUSE.msMax, Math.max(PAUSE.msMin, tookMs * PAUSE.timesSample))
  while (!signal.aborted) {
    await supervisor.waitUntil(() => limited().length > 0, undefined, signal)
    const startedMs = clock.nowMs()
    const measured = signal.aborted ? [] : await measureMemory(limited())
    // Report the largest replica first, so that it is the first to be replaced.
    for (const { instanceId, bytes } of measured.toSorted((a, b) => b.bytes - a.bytes))
      supervisor.reportMemory(instanceId, bytes)
    await sleep(clock, pauseAfter(clock.nowMs() - startedMs), signal).catch(() => undefined)
  }
}

/**
 * Watches the host's memory until `signal` aborts. When the host is nearly out of memory, kills the
 * instance that has grown the most. The kernel's OOM killer would only act once all services had
 * stalled, and would pick the largest single process.
 */
export async function guardHostMemory(deps: GuardDeps, signal: AbortSignal): Promise<void> {
  const { clock, readMemory } = deps
  const guard = new MemoryGuard(deps, signal)
  let last = { atMs: Number.NEGATIVE_INFINITY, usedBytes: 0 }
  while (!signal.aborted) {
    const host = readMemory()
    const spareBytes = computeSpareBytes(host)
    let pauseMs = Math.min(
      HOST_PAUSE.msMax,
      Math.max(HOST_PAUSE.msMin, spareBytes / HOST_PAUSE.bytesPerMs),
    )
    // Measuring all instances is slow, and a host can stay short of memory for a long time. So between
    // the regular samples, only measure again once the host's usage has grown by `stepBytes`.
    const stepBytes = computeMemoryReserveBytes(host.totalBytes) / (spareBytes < 0 ? 8 : 1)
    const isWorse = isLowOnMemory(host) && host.usedBytes > last.usedBytes + stepBytes
    const isDue = clock.nowMs() >= last.atMs + GROWTH_SAMPLE_MS
    last.usedBytes = Math.min(last.usedBytes, host.usedBytes)
    if (isWorse || isDue) {
      // Reading /proc can fail when memory is low. Ignore that, because another sample follows.
      const hasKilled = await guard.measureAndKillIfNeeded({ isUsual: isDue }).catch(() => false)
      last = { atMs: clock.nowMs(), usedBytes: hasKilled ? 0 : host.usedBytes }
      if (hasKilled) pauseMs = FREE_MS
    }
    await sleep(clock, pauseMs, signal).catch(() => undefined)
  }
}

class MemoryGuard {
  readonly #deps: GuardDeps
  readonly #signal: AbortSignal
  readonly #growth = new MemoryGrowth()
  /**
   * The instance whose `oom_score_adj` has been raised, so that the kernel's OOM killer picks the same
   * instance if it acts before the agent does.
   */
  #raisedId: string | undefined

  constructor(deps: GuardDeps, signal: AbortSignal) {
    this.#deps = deps
    this.#signal = signal
  }

  /**
   * Measures all instances, and kills the one that has grown the most if the host has run out of spare
   * memory.
   * @param isUsual false during a memory spike, whose measurements must not count as the instances'
   *   usual sizes
   * @returns true if an instance was killed
   */
  async measureAndKillIfNeeded({ isUsual }: { readonly isUsual: boolean }): Promise<boolean> {
    const { clock, supervisor, measureMemory, readMemory } = this.#deps
    const services = supervisor.services().filter(({ owner }) => owner === 'configuration')
    const measured = services.length === 0 ? [] : await measureMemory(services)
    if (this.#signal.aborted) return false
    const byId = new Map(measured.map(use => [use.instanceId, use]))
    const serviceOf = ({ name, replicaOf = name }: ServiceSpec) => replicaOf
    const instances = services.flatMap(({ instance, state, spec }) => {
      const use = byId.get(instance?.id ?? '')
      return use
        ? {
            ...use,
            service: serviceOf(spec),
            spec,
            isReady: state === 'ready',
            ownsData: spec.ownsData === true,
          }
        : []
    })
    const host = readMemory()
    const culprit = this.#growth.findInstanceToKill(host, instances)
    for (const { instanceId, pids, spec } of instances)
      if (instanceId === culprit?.instanceId) setOomScore(pids, OOM_SCORES.build)
      else if (instanceId === this.#raisedId) setOomScore(pids, chooseOomScore(spec) ?? 0)
    this.#raisedId = culprit?.instanceId
    const mustKill = culprit !== undefined && computeSpareBytes(host) < 0
    if (mustKill) supervisor.killForMemory(culprit.instanceId, culprit.bytes)
    else if (isUsual)
      this.#growth.add(
        host,
        instances,
        new Set(services.map(({ spec }) => serviceOf(spec))),
        clock.nowMs(),
      )
    return mustKill
  }
}
