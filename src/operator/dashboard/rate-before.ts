import type { MetricSeries } from '../../cluster/api/index.ts'

const BEFORE_MS = 90_000

/**
 * Returns the usual requests a second before a time: the median of the steps with traffic. A mean would count
 * the time before the traffic began, and the steps in which a slow server was not found yet.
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
