/**
 * Groups slow requests by method and path. All sizes and counts are limited, because clients can
 * request any path.
 */
import { sumOf } from '../../base/tools/index.ts'
import * as z from 'zod'
import { sanitizedString, wholeNumber } from './failures.ts'

/** The slow responses to one method and path. */
export interface SlowPath {
  readonly method: string
  readonly path: string
  readonly count: number
  /** `totalMs` is the sum of the response times, and `maxMs` is the longest response time. */
  readonly totalMs: number
  readonly maxMs: number
}

/**
 * A response is slow if it takes at least this long. Only slow responses have their path recorded, which
 * saves most of the work.
 */
export const SLOW_MS = 250

/** Serializes a slow path as an array of its values. */
export function serializeSlowPath({ method, path, count, totalMs, maxMs }: SlowPath) {
  return [method, path, ...[count, totalMs, maxMs].map(Math.floor)]
}

/** Parses the output of `serializeSlowPath`. */
export const SlowPathJson = z
  .tuple([sanitizedString, sanitizedString, wholeNumber, wholeNumber, wholeNumber])
  .transform(
    ([method, path, count, totalMs, maxMs]): SlowPath => ({ method, path, count, totalMs, maxMs }),
  )

/** Adds up the slow responses of each path. Keeps the `countMax` paths with the highest total time. */
export function mergeSlowPaths(paths: readonly SlowPath[], countMax: number): SlowPath[] {
  const merged = [...Map.groupBy(paths, ({ method, path }) => `${method} ${path}`).values()].map(
    same => ({
      ...(same[0] as SlowPath),
      count: sumOf(same, 'count'),
      totalMs: sumOf(same, 'totalMs'),
      maxMs: Math.max(...same.map(({ maxMs }) => maxMs)),
    }),
  )
  return merged.sort((a, b) => b.totalMs - a.totalMs).slice(0, countMax)
}
