/**
 * Parses a `Retry-After` header, which is either a number of seconds or a date (RFC 9110, section
 * 10.2.3).
 * @returns The delay in milliseconds, or undefined if the header is invalid or not in the future.
 */
export function parseRetryAfterMs(header: unknown, nowMs: number): number | undefined {
  const text = String(header)
  const ms = /^\d{1,10}$/.test(text) ? Number(text) * 1000 : Date.parse(text) - nowMs
  return ms > 0 ? ms : undefined
}
