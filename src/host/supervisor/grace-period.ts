/** The grace period: the extra time that a surplus replica, or an instance near its `mem_limit`, gets to stop. */
import { isBroken, type ReplaceCause } from './replacement.ts'
import type { ServiceSpec } from './spec.ts'

/**
 * The urgency of a stop, which decides its timeouts.
 * - `failed`: the replica hangs, or keeps failing. `urgent`: it has an old version. Both have `stop.drain` and `stop.timeout`.
 * - `graceful`: an operator drains its host. Open requests are waited for.
 * - `unasked`: Muster evens out the hosts, or the number has fallen. Jobs and sticky clients are waited for, too.
 */
export type Urgency = 'failed' | 'urgent' | 'graceful' | 'unasked'

const HOUR_MS = 3_600_000
/** The longest drains. A silent WebSocket lasts an hour, and a sticky client may click for a working day. */
const DRAIN_MS_MAX = { graceful: HOUR_MS, unasked: 8 * HOUR_MS }
/** The longest time for a worker's last job. A worker that ignores its stop signal runs for so long. */
const JOB_MS_MAX = HOUR_MS

/** Returns the settings for a stop that is not urgent. A server has no work left after its drain, so it keeps `stop.timeout`. */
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
  #isUnasked = false
  /** True for a replica that stops because it hangs, or keeps failing. */
  #hasFailed = false

  /** The signal of the grace period. It is set if the stop is not urgent, and `hurry` aborts it. */
  get gracePeriod(): AbortSignal | undefined {
    return this.#gracePeriod?.signal
  }

  get isUnasked(): boolean {
    return this.#isUnasked
  }

  /** @param mayWait false if the instance already has another reason to stop */
  markSurplus(urgency: Urgency, mayWait: boolean): void {
    this.#hasFailed ||= urgency === 'failed'
    if (!mayWait || (urgency !== 'graceful' && urgency !== 'unasked')) return
    this.#gracePeriod = new AbortController()
    this.#isUnasked = urgency === 'unasked'
  }

  /** Lets the next stop wait for open requests, until `hurry`. */
  allowLongDrain(): void {
    this.#gracePeriod = new AbortController()
  }

  /**
   * Ends the grace period, so the drain takes at most `stop.drain`.
   * @returns true if nobody had asked for the stop. Its timeout may then be longer than `stop.timeout`
   */
  hurry(): boolean {
    this.#gracePeriod?.abort()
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
    return { settings, mayHang: this.#hasFailed }
  }
}
