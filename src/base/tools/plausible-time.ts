/**
 * How far in the future a timestamp may be. The limit is this generous because a host without a clock
 * battery boots with its clock set to 1970.
 */
const AHEAD_MS_MAX = 100 * 365 * 86_400_000

/**
 * Returns false for a timestamp that is more than 100 years ahead of this host's clock. This check
 * applies to every number that a later update has to exceed. Because the limit advances with the clock,
 * a higher number always becomes acceptable later. See docs/decisions/0051.
 */
export function isPlausibleTime(timeMs: number, wallMs: number): boolean {
  return timeMs <= wallMs + AHEAD_MS_MAX
}
