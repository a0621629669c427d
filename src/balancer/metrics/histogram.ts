/**
 * Histograms of response times. Unlike medians, histograms can be summed over time and across load
 * balancers. Bucket `n` ends at `2^(n/4)` ms, so every time in a bucket is within 9% of the bucket's
 * midpoint.
 */
import * as z from 'zod'

/**
 * Maps each bucket to its number of responses. If the log was sampled, one log line counts as several
 * responses.
 */
export type Histogram = Map<number, number>

const BUCKETS_PER_DOUBLING = 4
/** The highest bucket. It ends at about 70 minutes. */
const BUCKET_MAX = 22 * BUCKETS_PER_DOUBLING

export function toBucket(ms: number): number {
  return Math.min(BUCKET_MAX, Math.ceil(BUCKETS_PER_DOUBLING * Math.log2(Math.max(1, ms))))
}

export function addToHistogram(
  histogram: Histogram,
  counts: Iterable<readonly [number, number]>,
): Histogram {
  for (const [bucket, count] of counts) histogram.set(bucket, (histogram.get(bucket) ?? 0) + count)
  return histogram
}

/**
 * Counts the responses that took at most `msMax`, or all responses if `msMax` is left out. The count is
 * exact if `msMax` is a power of 2.
 */
export function countUpTo(histogram: Histogram, msMax = Number.POSITIVE_INFINITY): number {
  const last = toBucket(msMax)
  let sum = 0
  for (const [bucket, count] of histogram) if (bucket <= last) sum += count
  return Math.round(sum)
}

/**
 * Estimates the median and the 95th percentile of a histogram. Returns undefined if the histogram is
 * empty.
 */
export function computePercentiles(
  histogram: Histogram,
): { medianMs: number; p95Ms: number } | undefined {
  const sorted = [...histogram].sort(([a], [b]) => a - b)
  const all = sorted.reduce((sum, [, count]) => sum + count, 0)
  const msAt = (share: number) => {
    let sum = 0
    const [bucket = 0] = sorted.find(([, count]) => (sum += count) >= all * share) ?? []
    return Math.round(Number((2 ** ((bucket - 0.5) / BUCKETS_PER_DOUBLING)).toPrecision(2)))
  }
  return all === 0 ? undefined : { medianMs: msAt(0.5), p95Ms: msAt(0.95) }
}

/**
 * Serializes a histogram as an array: the number of the first bucket, followed by the count of every
 * bucket from the first to the last.
 */
export function serializeHistogram(histogram: Histogram): number[] {
  if (histogram.size === 0) return []
  const first = Math.min(...histogram.keys())
  const last = Math.max(...histogram.keys())
  const countAt = (_: unknown, index: number) => Math.round(histogram.get(first + index) ?? 0)
  return [first, ...Array.from({ length: last - first + 1 }, countAt)]
}

/**
 * Parses the output of `serializeHistogram`. A week of data has millions of counts, so one function
 * validates the whole array instead of a schema validating each number.
 */
export const HistogramJson = z
  .custom<number[]>(
    json =>
      Array.isArray(json) &&
      json.every(value => Number.isSafeInteger(value) && value >= 0) &&
      ((json as number[])[0] ?? 0) + json.length <= BUCKET_MAX + 2,
  )
  .transform(([first = 0, ...counts]) => {
    const histogram: Histogram = new Map()
    for (const [index, count] of counts.entries()) if (count > 0) histogram.set(first + index, count)
    return histogram
  })
