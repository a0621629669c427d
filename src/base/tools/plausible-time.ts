/**
 * How far a timestamp may be ahead of this host's clock. The limit is this generous because a host
 * without a clock battery boots with its clock set to 1970, and must still accept correct timestamps.
 */
const AHEAD_MS_MAX = 100 * 365 * 86_400_000

/**
 * Returns false for a timestamp that is more than 100 years ahead of this host's clock. Use it for
 * every number where the highest value wins, such as Lamport times and deploy numbers. Otherwise, an
 * attacker could send the highest possible value, and no later update could exceed it. The limit
 * advances with the clock, so even a value right at the limit can be exceeded a moment later. See
 * docs/decisions/0051.
 */
export function isPlausibleTime(timeMs: number, wallMs: number): boolean {
  return timeMs <= wallMs + AHEAD_MS_MAX
}
