/** Traffic over time. A load of 1 is the rate that one replica can serve. */
export interface Trace {
  readonly seconds: number
  loadAt(second: number): number
}

/**
 * The time range that is used from each file in `traces/`, in seconds. The NASA range is 7:30 to 9:00,
 * around the time of the launch.
 */
export const TRACES = {
  nasa95: { from: 27_000, to: 32_400 },
  'azure-code23': { from: 0, to: Infinity },
} as const

/** A trace is scaled so that the row with the most requests has this load. */
const LOAD_MAX = 12

/**
 * Parses a file from `traces/`. The load is interpolated linearly between the midpoints of the rows.
 */
export function parseTrace(text: string, { from, to }: { from: number; to: number }): Trace {
  const rows = [...text.matchAll(/^(\d+),(\d+)/gm)]
    .map(([, second, requests]) => ({ second: Number(second), requests: Number(requests) }))
    .filter(({ second }) => second >= from && second < to)
  const rowSeconds = (rows[1]?.second ?? NaN) - from
  const highest = Math.max(...rows.map(({ requests }) => requests))
  const loadOf = (index: number) =>
    ((rows.at(Math.min(index, rows.length - 1))?.requests ?? 0) / highest) * LOAD_MAX
  return {
    seconds: rows.length * rowSeconds,
    loadAt(second) {
      const place = Math.max(0, second / rowSeconds - 0.5)
      const index = Math.floor(place)
      return loadOf(index) + (loadOf(index + 1) - loadOf(index)) * (place - index)
    },
  }
}
