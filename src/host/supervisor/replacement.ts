/** The reasons why Muster replaces an instance that runs, but is unhealthy. */

export interface MemoryUse {
  readonly bytes: number
  readonly limitBytes: number
  /**
   * The time since the service was last replaced for using too much memory. Set only if that time is
   * shorter than `QUICK_MS`.
   */
  readonly lastedMs?: number | undefined
}

/** The reason for a replacement. `drainMs` is the longest wait for the instance's open requests, in place of `stop.drain`. */
export type ReplaceCause =
  | (MemoryUse & { readonly code: 'memory-limit' })
  | { readonly code: 'hung' | 'failing'; readonly drainMs: number }

/** If two replacements because of memory happen within this time, the operator is warned. */
const QUICK_MS = 600_000

/**
 * True if the instance is replaced because it hangs or fails, and not for its memory. It is then useless
 * to its pool, so it does not wait for the disruption budget.
 */
export function isBroken(
  cause: ReplaceCause | undefined,
): cause is Extract<ReplaceCause, { readonly drainMs: number }> {
  return cause !== undefined && cause.code !== 'memory-limit'
}

/** An instance may grow to this many times its limit while it is replaced. */
const RUNAWAY_TIMES = 1.25

/**
 * True if an instance has grown to `RUNAWAY_TIMES` its memory limit while it is being replaced. It must
 * then be killed at once, as the kernel would kill a container. If the instance was already above its
 * limit when the replacement began, its size at that time counts as the limit.
 */
export function isRunaway(
  cause: ReplaceCause | undefined,
  { bytes, limitBytes }: MemoryUse,
): cause is Extract<ReplaceCause, MemoryUse> {
  return cause?.code === 'memory-limit' && bytes >= RUNAWAY_TIMES * Math.max(limitBytes, cause.bytes)
}

/**
 * Returns `ageMs` if the previous instance was replaced for its memory less than `QUICK_MS` ago.
 * Otherwise returns undefined.
 * @param replaced why the previous instance was replaced
 */
export function lastedMsOf(replaced: ReplaceCause | undefined, ageMs: number): number | undefined {
  return replaced?.code === 'memory-limit' && ageMs < QUICK_MS ? ageMs : undefined
}

/**
 * Returns the memory use of the previous instance, if instances of this service reach their `mem_limit`
 * repeatedly. Otherwise returns undefined.
 */
export function repeatedUseOf(
  replaced: ReplaceCause | undefined,
  ageMs: number,
): MemoryUse | undefined {
  if (replaced?.code !== 'memory-limit' || ageMs >= QUICK_MS) return undefined
  const { bytes, limitBytes, lastedMs } = replaced
  return lastedMs === undefined ? undefined : { bytes, limitBytes, lastedMs }
}
