/** The limit is so wide because a host without a clock battery boots in 1970. */
const AHEAD_MS_MAX = 100 * 365 * 86_400_000

/**
 * False for a time that is more than 100 years ahead of this host's clock. Every number that must be
 * outbid later is checked like this: the limit rises with the clock, so an accepted number always gets
 * room above it. docs/decisions/0051 has the reasons.
 */
export function isPlausibleTime(timeMs: number, wallMs: number): boolean {
  return timeMs <= wallMs + AHEAD_MS_MAX
}
