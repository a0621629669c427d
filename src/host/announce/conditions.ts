import type { Clock } from '../../base/tools/index.ts'
import type { HostCondition } from '../../cluster/tags/index.ts'
import { isBalancer } from '../../cluster/tags/tags.ts'
import type { Supervisor } from '../supervisor/index.ts'
import type { NodeTags } from './node-tags.ts'

interface HostConditionsDeps {
  readonly clock: Pick<Clock, 'nowMs'>
  readonly supervisor: Pick<Supervisor, 'services'>
  readonly tags: Pick<NodeTags, 'setEntries' | 'record' | 'ownTags'>
  readonly marker: { write(): void; removeIfExists(): boolean }
  readonly readCpuWaitMs: () => number
}

/**
 * How long the `stopping` condition lasts. This is slightly longer than the time that systemd allows
 * for the agent to stop.
 */
const STOPPING_MS_MAX = 200_000
/**
 * How long the host announces that it is `starting`. The condition ends `settle` ms after the last
 * service has finished starting, which gives the services' clients on other hosts time to recover too.
 * It never lasts longer than `max` ms.
 */
const STARTING_CONDITION_MS = { settle: 40_000, max: 150_000 }
/**
 * The host counts as overloaded if the agent had to wait at least `waitMs` for a CPU between two
 * passes, and that happened `count` times within `windowMs`. The condition then lasts for `holdMs`, so
 * that its alert doesn't flap. The first `afterMs` after the agent starts are ignored.
 */
const OVERLOAD = { waitMs: 1_000, count: 3, windowMs: 60_000, holdMs: 300_000, afterMs: 30_000 }

/**
 * Announces in this host's record that the host is stopping, starting or overloaded. Each of these
 * conditions expires by itself.
 */
export class HostConditions {
  readonly #deps: HostConditionsDeps
  readonly #startedAtMs: number
  /** Maps each condition to the time at which it ends. */
  readonly #untilMs = new Map<HostCondition, number>()
  #cpuWaitMs: number
  #stallsAtMs: number[] = []

  constructor(deps: HostConditionsDeps) {
    this.#deps = deps
    this.#startedAtMs = deps.clock.nowMs()
    this.#cpuWaitMs = deps.readCpuWaitMs()
    if (deps.marker.removeIfExists())
      this.#untilMs.set('starting', this.#startedAtMs + STARTING_CONDITION_MS.settle)
    this.#announce()
  }

  /**
   * Announces that this host is stopping and is expected to come back. Only a load balancer or a host
   * that has had a deploy announces this. Other hosts may be gone for good, for example after
   * autoscaling removed them.
   */
  announceStop(): void {
    const { tags, clock, marker } = this.#deps
    if (tags.record.record.deploys.size === 0 && !isBalancer(tags.ownTags)) return
    this.#untilMs.delete('starting')
    this.#untilMs.set('stopping', clock.nowMs() + STOPPING_MS_MAX)
    marker.write()
    this.#announce()
  }

  /** Updates the conditions and announces them. Call this once a second. */
  updateAndAnnounce(): void {
    const { clock, supervisor, readCpuWaitMs } = this.#deps
    const nowMs = clock.nowMs()
    const isStarting = ({ state }: { state: string }) => state === 'starting' || state === 'backoff'
    if (this.#untilMs.has('starting') && supervisor.services().some(isStarting)) {
      const limitMs = this.#startedAtMs + STARTING_CONDITION_MS.max
      this.#untilMs.set('starting', Math.min(limitMs, nowMs + STARTING_CONDITION_MS.settle))
    }

    const cpuWaitMs = readCpuWaitMs()
    const hasStalled = cpuWaitMs - this.#cpuWaitMs >= OVERLOAD.waitMs
    this.#cpuWaitMs = cpuWaitMs
    if (hasStalled && nowMs > this.#startedAtMs + OVERLOAD.afterMs) {
      this.#stallsAtMs = [...this.#stallsAtMs.filter(atMs => atMs > nowMs - OVERLOAD.windowMs), nowMs]
      if (this.#stallsAtMs.length >= OVERLOAD.count)
        this.#untilMs.set('overloaded', nowMs + OVERLOAD.holdMs)
    }

    for (const [condition, untilMs] of this.#untilMs)
      if (untilMs <= nowMs) this.#untilMs.delete(condition)
    this.#announce()
  }

  #announce(): void {
    const entries = [...this.#untilMs.keys()].map(condition => [condition, true] as const)
    this.#deps.tags.setEntries('conditions', new Map(entries))
  }
}
