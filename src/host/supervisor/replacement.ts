/** The reasons why Muster replaces an instance that runs, but is not well. */

export interface MemoryUse {
  readonly bytes: number
  readonly limitBytes: number
  /** Set if two replacements for memory have followed each other quickly: the time between them. */
  readonly lastedMs?: number | undefined
}

/** The reason for a replacement. `drainMs` is the longest wait for the instance's open requests, in place of `stop.drain`. */
export type ReplaceCause =
  | (MemoryUse & { readonly code: 'memory-limit' })
  | { readonly code: 'hung' | 'failing'; readonly drainMs: number }

/** Replacements for memory that follow each other within this time need an operator. */
const QUICK_MS = 600_000

/** True if the instance is of no use to its pool. Then it does not wait for the disruption budget. */
export function isBroken(
  cause: ReplaceCause | undefined,
): cause is Extract<ReplaceCause, { readonly drainMs: number }> {
  return cause !== undefined && cause.code !== 'memory-limit'
}

/** An instance may grow to this many times its limit while it is replaced. */
const RUNAWAY_TIMES = 1.25

/**
 * True if an instance grows too fast to wait for its replacement. It must be killed, as the kernel kills a container.
 * An instance that has always been above its limit is measured against its own size.
 */
export function isRunaway(
  cause: ReplaceCause | undefined,
  { bytes, limitBytes }: MemoryUse,
): cause is Extract<ReplaceCause, MemoryUse> {
  return cause?.code === 'memory-limit' && bytes >= RUNAWAY_TIMES * Math.max(limitBytes, cause.bytes)
}

/**
 * Returns the age of an instance that has replaced one near its `mem_limit`, if that is short.
 * @param replaced why the previous instance was replaced
 */
export function lastedMsOf(replaced: ReplaceCause | undefined, ageMs: number): number | undefined {
  return replaced?.code === 'memory-limit' && ageMs < QUICK_MS ? ageMs : undefined
}

/** Returns the memory of the previous instance, if instances reach their `mem_limit` again and again. */
export function repeatedUseOf(
  replaced: ReplaceCause | undefined,
  ageMs: number,
): MemoryUse | undefined {
  if (replaced?.code !== 'memory-limit' || ageMs >= QUICK_MS) return undefined
  const { bytes, limitBytes, lastedMs } = replaced
  return lastedMs === undefined ? undefined : { bytes, limitBytes, lastedMs }
}
