/** The grace period: the extra time that a surplus replica, or an instance near its `mem_limit`, gets to stop. */
import { isBroken, type ReplaceCause } from './replacement.ts'
import { type ServiceSpec, transferLimitOf } from './spec.ts'

/**
 * The urgency of a stop, which decides its timeouts.
 * - `failed`: the replica hangs, or keeps failing. `stop.drain` and `stop.timeout` apply.
 * - `urgent`: the replica has an old version. The same timeouts apply.
 * - `graceful`: an operator drains the host. The stop waits for open requests.
 * - `unasked`: Muster rebalances the hosts, or scales down. The stop also waits for jobs and sticky
 *   clients.
 */
export type Urgency = 'failed' | 'urgent' | 'graceful' | 'unasked'

const HOUR_MS = 3_600_000
/**
 * The longest drain for each urgency. An idle WebSocket can stay open for an hour, and a sticky client
 * can be active for a whole working day.
 */
const DRAIN_MS_MAX = { graceful: HOUR_MS, unasked: 8 * HOUR_MS }
/**
 * The longest time that a worker gets to finish its last job. A worker that ignores its stop signal
 * keeps running for this time.
 */
const JOB_MS_MAX = HOUR_MS

/**
 * Returns the `stop` settings for a stop that is not urgent. They allow a longer drain. If the urgency
 * is `unasked`, a service without a pool (a worker) also gets a longer timeout. A service with a pool
 * keeps `stop.timeout`, because it has no work left after its drain.
 */
export function gracefulStopOf({ stop, pool }: ServiceSpec, isUnasked: boolean): ServiceSpec['stop'] {
  return {
    ...stop,
    drain: Math.max(stop.drain, DRAIN_MS_MAX[isUnasked ? 'unasked' : 'graceful']),
    timeout: isUnasked && pool === undefined ? Math.max(stop.timeout, JOB_MS_MAX) : stop.timeout,
  }
}

/** Decides how much time the next stop of one instance gets. */
export class StopTimes {
  #gracePeriod: AbortController | undefined
  #transferPeriod: AbortController | undefined
  #isUnasked = false
  /** True for a replica that stops because it hangs, or keeps failing. */
  #hasFailed = false

  /** The signal of the grace period. It is set if the stop is not urgent, and `hurry` aborts it. */
  get gracePeriod(): AbortSignal | undefined {
    return this.#gracePeriod?.signal
  }

  /** Set if the stop may wait for uploads and downloads. `hurry` aborts it. */
  get transferPeriod(): AbortSignal | undefined {
    return this.#transferPeriod?.signal
  }

  get isUnasked(): boolean {
    return this.#isUnasked
  }

  /**
   * Starts a grace period for a surplus replica, if the urgency allows one.
   * @param mayWait false if the instance already has another reason to stop. Then it gets no grace
   *   period
   */
  markSurplus(urgency: Urgency, mayWait: boolean): void {
    this.#hasFailed ||= urgency === 'failed'
    if (!mayWait || (urgency !== 'graceful' && urgency !== 'unasked')) return
    this.#gracePeriod = new AbortController()
    this.#isUnasked = urgency === 'unasked'
  }

  /** Gives the next stop a long drain, so that open requests can finish. `hurry` ends it. */
  allowLongDrain(): void {
    this.#gracePeriod = new AbortController()
  }

  /** Lets the next stop wait for uploads and downloads, unless the instance has failed or has a grace period. */
  allowTransfers(): void {
    if (this.#gracePeriod === undefined && !this.#hasFailed)
      this.#transferPeriod = new AbortController()
  }

  /**
   * Ends the grace period, so the drain takes at most `stop.drain`.
   * @returns true if the urgency was `unasked`. Such a stop may still have a timeout that is longer than
   *   `stop.timeout`
   */
  hurry(): boolean {
    this.#gracePeriod?.abort()
    this.#transferPeriod?.abort()
    const wasUnasked = this.#isUnasked
    this.#isUnasked = false
    return wasUnasked
  }

  /** Returns the options for `ServiceCore.stop`. */
  optionsFor(
    spec: ServiceSpec,
    cause: ReplaceCause | undefined,
  ): { settings: ServiceSpec['stop']; mayHang: boolean } {
    if (isBroken(cause)) return { settings: { ...spec.stop, drain: cause.drainMs }, mayHang: true }
    const settings = this.#gracePeriod ? gracefulStopOf(spec, this.#isUnasked) : spec.stop
    const drain = this.#transferPeriod ? transferLimitOf(spec) : settings.drain
    return { settings: { ...settings, drain }, mayHang: this.#hasFailed }
  }
}
