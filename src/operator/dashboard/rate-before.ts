import type { MetricSeries } from '../../cluster/api/index.ts'

const BEFORE_MS = 90_000

/**
 * Returns the usual request rate (per second) in the 90 s before `untilMs`: the median of the points
 * that have traffic. A mean would be distorted by the time before the traffic began, and by the time
 * before a slow server was detected.
 * @returns undefined if nothing was measured
 */
export function rateBefore(
  { points, stepMs }: Pick<MetricSeries, 'points' | 'stepMs'>,
  untilMs: number,
): number | undefined {
  const before = points.filter(({ atMs }) => atMs > untilMs - BEFORE_MS && atMs + stepMs <= untilMs)
  if (before.length === 0) return undefined
  const rates = before.flatMap(({ requests }) => requests || []).sort((a, b) => a - b)
  return rates[Math.floor(rates.length / 2)] ?? 0
}
