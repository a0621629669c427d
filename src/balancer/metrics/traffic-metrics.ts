/** Converts the counts in samples into the rates that are shown to operators. */
import type { TrafficMetrics, TrafficHistory } from '../../cluster/api/index.ts'
import { sumOf } from '../../base/tools/index.ts'
import { type PoolSample, perSecond, type ServerSample } from './sample.ts'

/**
 * The lowest request rate, per second, at which the mean response time is shown. HAProxy's mean covers
 * the last 1,024 requests, so at a lower rate it would be minutes out of date.
 */
const RESPONSE_RATE_MIN = 10
const SECONDS_KEPT = 600
/** The number of ten-second steps that are kept: one hour. */
const TEN_SECOND_STEPS_KEPT = 360

export function computePoolMetrics(pool: PoolSample, spanMs: number): TrafficMetrics {
  const { requests, failed, waiting, queued, responses, meanMs } = pool
  // Omit the response time if there were no responses, or if requests are waiting because the pool has
  // no server. In both cases, HAProxy's mean is out of date.
  const responseMs = waiting > 0 || responses === 0 ? undefined : meanMs
  return sumMetrics([{ requests, failed, responseMs }], spanMs, waiting + queued)
}

export function computeServerMetrics(server: ServerSample, spanMs: number): TrafficMetrics {
  const counts = {
    requests: server.responses,
    failed: countServerFailures(server),
    responseMs: server.meanMs,
  }
  return sumMetrics([counts], spanMs, server.queued)
}

export function countServerFailures({ errors, connectErrors, broken }: ServerSample): number {
  return errors + connectErrors + broken
}

/**
 * Adds up counts, and converts them to rates per second.
 * @param parts The counts that were measured during `spanMs`.
 */
export function sumMetrics(
  parts: readonly Omit<TrafficMetrics, 'waiting'>[],
  spanMs: number,
  waiting: number,
): TrafficMetrics {
  const requests = perSecond(sumOf(parts, 'requests'), spanMs)
  const timed = parts.filter(({ responseMs }) => responseMs !== undefined)
  const totalMs = timed.reduce((sum, metrics) => sum + metrics.requests * (metrics.responseMs ?? 0), 0)
  const hasTime = requests >= RESPONSE_RATE_MIN && sumOf(timed, 'requests') > 0
  const responseMs = hasTime ? Math.round(totalMs / sumOf(timed, 'requests')) : undefined
  return { requests, failed: perSecond(sumOf(parts, 'failed'), spanMs), waiting, responseMs }
}

/** Keeps the last hour of the combined metrics of all pools. */
export class LastHour {
  readonly history = {
    seconds: [] as TrafficHistory['seconds'][number][],
    hour: [] as TrafficHistory['hour'][number][],
  }
  #count = 0

  /**
   * Adds the metrics of one second. Call it once a second.
   * @param atMs The wall clock time.
   */
  add(atMs: number, total: TrafficMetrics): void {
    const { seconds, hour } = this.history
    if (seconds.push({ atMs, ...total }) > SECONDS_KEPT) seconds.shift()
    if (++this.#count % 10 !== 0) return
    const ten = seconds.slice(-10)
    const metrics = sumMetrics(ten, 10_000, Math.max(...ten.map(({ waiting }) => waiting)))
    if (hour.push({ atMs, ...metrics }) > TEN_SECOND_STEPS_KEPT) hour.shift()
  }
}
