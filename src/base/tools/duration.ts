const UNIT_MS: Readonly<Record<string, number>> = {
  ns: 1e-6,
  us: 1e-3,
  µs: 1e-3, // U+00B5, the micro sign
  μs: 1e-3, // U+03BC, the Greek letter
  ms: 1,
  s: 1000,
  m: 60_000,
  h: 3_600_000,
}

/** The longest accepted duration, ten years. Anything longer is assumed to be a mistake. */
const DURATION_MS_MAX = 10 * 366 * 24 * 3_600_000

/**
 * Parses an unsigned duration in Go's format, such as `300ms`, `1.5s`, `1h10m` or `0`.
 * @returns milliseconds, or undefined if the string is invalid or the duration exceeds ten years
 */
export function parseDuration(text: string): number | undefined {
  if (text === '0') return 0
  if (!/^(?:(?:\d{1,18}(?:\.\d{0,18})?|\.\d{1,18})(?:ns|us|µs|μs|ms|s|m|h))+$/.test(text))
    return undefined
  let sumMs = 0
  for (const [, amount, unit] of text.matchAll(/([\d.]+)([a-zµμ]+)/g))
    sumMs += Number(amount) * (UNIT_MS[unit as string] ?? 0)
  return sumMs > DURATION_MS_MAX ? undefined : sumMs
}

/**
 * Formats a duration without rounding, in the syntax that `parseDuration` accepts: `1h10m`, `1.5s`,
 * `300ms`.
 */
export function formatGoDuration(ms: number): string {
  if (ms < 1000) return ms === 0 ? '0s' : `${ms}ms`
  const parts = [
    [Math.floor(ms / 3_600_000), 'h'],
    [Math.floor(ms / 60_000) % 60, 'm'],
    [(ms % 60_000) / 1000, 's'],
  ]
  return parts.flatMap(part => (part[0] === 0 ? [] : part)).join('')
}
