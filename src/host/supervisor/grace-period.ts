/**
 * The grace period: the extra time that a surplus replica, or an instance near its `mem_limit`, gets to
 * stop.
 */
import { isFailureCause, type ReplaceCause } from './replacement.ts'
import { type ServiceSpec, resolveTransferTimeoutMs } from './spec.ts'

/**
 * How urgent a stop is, which determines its timeouts.
 * - `failed`: the replica hangs or keeps failing. `stop.drain` and `stop.timeout` apply.
 * - `urgent`: the replica runs an old version. The same timeouts apply.
 * - `graceful`: an operator is draining the host. The stop waits for open requests.
 * - `unasked`: Muster is rebalancing or scaling down on its own initiative. The stop also waits for
 *   jobs and for clients with sticky sessions.
 */
export type StopUrgency = 'failed' | 'urgent' | 'graceful' | 'unasked'

const HOUR_MS = 3_600_000
/**
 * The maximum drain time for each urgency. The limits are long because an idle WebSocket can stay open
 * for an hour, and a sticky session can last a whole working day.
 */
const DRAIN_MS_MAX = { graceful: HOUR_MS, unasked: 8 * HOUR_MS }
/**
 * The longest time that a worker gets to finish its last job. A worker that ignores its stop signal
 * keeps running for this time.
 */
const JOB_MS_MAX = HOUR_MS

/**
 * Returns the `stop` settings for a stop that isn't urgent, which allow a longer drain.
 *
 * If Muster initiated the stop (`isInitiatedByMuster`), a worker also gets a longer timeout to finish its job. A
 * service with a pool keeps `stop.timeout`, because it has no work left once it is drained.
 */
export function computeGracefulStopSettings(
  { stop, pool }: ServiceSpec,
  isInitiatedByMuster: boolean,
): ServiceSpec['stop'] {
  return {
    ...stop,
    drain: Math.max(stop.drain, DRAIN_MS_MAX[isInitiatedByMuster ? 'unasked' : 'graceful']),
    timeout:
      isInitiatedByMuster && pool === undefined ? Math.max(stop.timeout, JOB_MS_MAX) : stop.timeout,
  }
}

/** Tracks how much time an instance is given the next time it is stopped. */
export class StopTimes {
  #gracePeriod: AbortController | undefined
  #transferPeriod: AbortController | undefined
  #isUnasked = false
  /** True if the replica is being stopped because it hangs or keeps failing. */
  #hasFailed = false

  /**
   * A signal that aborts when `endGracePeriod` cuts the grace period short. Undefined if the stop is urgent and
   * so has no grace period.
   */
  get gracePeriod(): AbortSignal | undefined {
    return this.#gracePeriod?.signal
  }

  /**
   * A signal that aborts when `endGracePeriod` cuts short the wait for uploads and downloads. Undefined if the
   * stop doesn't wait for them.
   */
  get transferPeriod(): AbortSignal | undefined {
    return this.#transferPeriod?.signal
  }

  get isUnasked(): boolean {
    return this.#isUnasked
  }

  /**
   * Starts a grace period for a surplus replica, if the urgency allows it.
   * @param mayWait false if the instance already has another reason to stop, in which case it gets no
   *   grace period
   */
  markSurplus(urgency: StopUrgency, mayWait: boolean): void {
    this.#hasFailed ||= urgency === 'failed'
    if (!mayWait || (urgency !== 'graceful' && urgency !== 'unasked')) return
    this.#gracePeriod = new AbortController()
    this.#isUnasked = urgency === 'unasked'
  }

  /**
   * Gives the next stop a long drain, so that open requests can finish. Calling `endGracePeriod` cuts the drain
   * short.
   */
  allowLongDrain(): void {
    this.#gracePeriod = new AbortController()
  }

  /**
   * Lets the next stop wait for uploads and downloads, unless the instance has failed or has a grace
   * period.
   */
  allowWaitForTransfers(): void {
    if (this.#gracePeriod === undefined && !this.#hasFailed)
      this.#transferPeriod = new AbortController()
  }

  /**
   * Ends the grace period, so that the drain takes at most `stop.drain`.
   * @returns true if Muster was stopping the replica on its own initiative (urgency `unasked`). Such a
   *   stop may still be using a longer timeout than `stop.timeout`.
   */
  endGracePeriod(): boolean {
    this.#gracePeriod?.abort()
    this.#transferPeriod?.abort()
    const wasUnasked = this.#isUnasked
    this.#isUnasked = false
    return wasUnasked
  }

  /** Returns the options for `ServiceCore.stop`. */
  computeStopOptions(
    spec: ServiceSpec,
    cause: ReplaceCause | undefined,
  ): { settings: ServiceSpec['stop']; mayHang: boolean } {
    if (isFailureCause(cause))
      return { settings: { ...spec.stop, drain: cause.drainMs }, mayHang: true }
    const settings = this.#gracePeriod ? computeGracefulStopSettings(spec, this.#isUnasked) : spec.stop
    const drain = this.#transferPeriod ? resolveTransferTimeoutMs(spec) : settings.drain
    return { settings: { ...settings, drain }, mayHang: this.#hasFailed }
  }
}
