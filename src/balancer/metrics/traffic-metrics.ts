/** Turns the counts of samples into the rates that people see. */
import type { TrafficMetrics, TrafficHistory } from '../../cluster/api/index.ts'
import { sumOf } from '../../base/tools/index.ts'
import { type PoolSample, perSecond, type ServerSample } from './sample.ts'

/**
 * The lowest rate of requests per second at which the mean response time is shown. HAProxy's mean covers
 * the last 1,024 requests, so at a lower rate it is minutes old.
 */
const RESPONSE_RATE_MIN = 10
const SECONDS_KEPT = 600
/** The number of ten-second steps that are kept: one hour. */
const TENS_KEPT = 360

export function poolMetrics(pool: PoolSample, spanMs: number): TrafficMetrics {
  const { requests, failed, waiting, queued, responses, meanMs } = pool
  // While requests wait for the first server, or hang, HAProxy's mean is old.
  const responseMs = waiting > 0 || responses === 0 ? undefined : meanMs
  return sumMetrics([{ requests, failed, responseMs }], spanMs, waiting + queued)
}

export function serverMetrics(server: ServerSample, spanMs: number): TrafficMetrics {
  const counts = { requests: server.responses, failed: failedOn(server), responseMs: server.meanMs }
  return sumMetrics([counts], spanMs, server.queued)
}

export function failedOn({ errors, connectErrors, broken }: ServerSample): number {
  return errors + connectErrors + broken
}

/** Adds up counts, and converts them to rates per second. @param parts the counts during `spanMs` */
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

/** Keeps the metrics of all pools together for an hour. */
export class LastHour {
  readonly history = {
    seconds: [] as TrafficHistory['seconds'][number][],
    hour: [] as TrafficHistory['hour'][number][],
  }
  #count = 0

  /** Call this each second. @param atMs wall clock time */
  add(atMs: number, total: TrafficMetrics): void {
    const { seconds, hour } = this.history
    if (seconds.push({ atMs, ...total }) > SECONDS_KEPT) seconds.shift()
    if (++this.#count % 10 !== 0) return
    const ten = seconds.slice(-10)
    const metrics = sumMetrics(ten, 10_000, Math.max(...ten.map(({ waiting }) => waiting)))
    if (hour.push({ atMs, ...metrics }) > TENS_KEPT) hour.shift()
  }
}
