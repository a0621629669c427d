/** The reasons for which Muster replaces an instance that is running but unhealthy. */

export interface MemoryUse {
  readonly bytes: number
  readonly limitBytes: number
  /**
   * The time since the service was last replaced for using too much memory. Set only if that time is
   * shorter than `REPEAT_WINDOW_MS`.
   */
  readonly lastedMs?: number | undefined
}

/**
 * Why an instance is replaced. `drainMs` overrides `stop.drain` as the maximum time to wait for the
 * instance's open requests.
 */
export type ReplaceCause =
  | (MemoryUse & { readonly code: 'memory-limit' })
  | { readonly code: 'hung' | 'failing'; readonly drainMs: number }

/** The operator is warned if a service is replaced twice within this time for using too much memory. */
const REPEAT_WINDOW_MS = 600_000

/**
 * Returns true if the instance is being replaced because it hangs or fails, rather than because of its
 * memory use. Such an instance is useless to its pool, so it doesn't wait for the disruption budget.
 */
export function isFailureCause(
  cause: ReplaceCause | undefined,
): cause is Extract<ReplaceCause, { readonly drainMs: number }> {
  return cause !== undefined && cause.code !== 'memory-limit'
}

/**
 * While an instance is being replaced, it may grow to this multiple of its memory limit before it is
 * killed.
 */
const RUNAWAY_FACTOR = 1.25

/**
 * Returns true if an instance that is being replaced for its memory use has grown to `RUNAWAY_FACTOR`
 * times its limit. It must then be killed at once, as the kernel would kill a container. If the
 * instance was already above its limit when the replacement began, its size at that time counts as the
 * limit.
 */
export function isFarAboveMemoryLimit(
  cause: ReplaceCause | undefined,
  { bytes, limitBytes }: MemoryUse,
): cause is Extract<ReplaceCause, MemoryUse> {
  return cause?.code === 'memory-limit' && bytes >= RUNAWAY_FACTOR * Math.max(limitBytes, cause.bytes)
}

/**
 * Checks whether an instance that reached its memory limit did so soon after the previous instance.
 * Returns `ageMs` if the previous instance was also replaced for reaching the limit, and this instance
 * is younger than `REPEAT_WINDOW_MS`. Otherwise returns undefined.
 * @param replaced why the previous instance was replaced
 */
export function findAgeIfMemoryLimitRecurred(
  replaced: ReplaceCause | undefined,
  ageMs: number,
): number | undefined {
  return replaced?.code === 'memory-limit' && ageMs < REPEAT_WINDOW_MS ? ageMs : undefined
}

/**
 * Returns the memory use of the previous instance, if instances of this service reach their `mem_limit`
 * repeatedly. Otherwise returns undefined.
 */
export function findRepeatedMemoryOveruse(
  replaced: ReplaceCause | undefined,
  ageMs: number,
): MemoryUse | undefined {
  if (replaced?.code !== 'memory-limit' || ageMs >= REPEAT_WINDOW_MS) return undefined
  const { bytes, limitBytes, lastedMs } = replaced
  return lastedMs === undefined ? undefined : { bytes, limitBytes, lastedMs }
}
