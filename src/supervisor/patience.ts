/** How long a surplus replica, or an instance near its `mem_limit`, may take to stop. */
import type { ServiceSpec } from './spec.ts'

/**
 * - `failed`: the replica hangs, or keeps failing. `urgent`: it has an old version. Both have `stop.drain` and `stop.timeout`.
 * - `patient`: an operator empties its host. Open requests are waited for.
 * - `unasked`: Muster evens out the hosts, or the number has fallen. Jobs and sticky clients are waited for, too.
 */
export type Urgency = 'failed' | 'urgent' | 'patient' | 'unasked'

const HOUR_MS = 3_600_000
/** The longest drains. A silent WebSocket lasts an hour, and a sticky client may click for a working day. */
const DRAIN_MS_MAX = { patient: HOUR_MS, unasked: 8 * HOUR_MS }
/** The longest time for a worker's last job. A worker that ignores its stop signal runs for so long. */
const JOB_MS_MAX = HOUR_MS

/** Returns the settings for a stop that is not urgent. A server has no work left after its drain, so it keeps `stop.timeout`. */
export function patientStopOf({ stop, pool }: ServiceSpec, isUnasked: boolean): ServiceSpec['stop'] {
  return {
    ...stop,
    drain: Math.max(stop.drain, DRAIN_MS_MAX[isUnasked ? 'unasked' : 'patient']),
    timeout: isUnasked && pool === undefined ? Math.max(stop.timeout, JOB_MS_MAX) : stop.timeout,
  }
}
