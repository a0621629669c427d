/** Why and how often Muster replaces an instance that runs, but is not well. */
import { backoffMs } from '../base/index.ts'

export interface MemoryUse {
  readonly bytes: number
  readonly limitBytes: number
  /** Set if two replacements for memory have followed each other quickly: the time between them. */
  readonly lastedMs?: number | undefined
}

/** `drainMs` is the longest wait for the instance's open requests, in place of `stop.drain`. */
export type ReplaceCause =
  | (MemoryUse & { readonly code: 'memory-limit' })
  | { readonly code: 'hung' | 'failing'; readonly drainMs: number }

/** Replacements for memory that follow each other within this time need an operator. */
export const QUICK_MS = 600_000

const PAUSE = { minMs: 30_000, maxMs: 1_800_000 }
/** If no replacement follows for this time after the end of a pause, the next pause is the shortest again. */
const FORGET_MS = 1_800_000

/** True if the instance is of no use to its pool. Then it waits for no turn. */
export function isBroken(
  cause: ReplaceCause | undefined,
): cause is Extract<ReplaceCause, { readonly drainMs: number }> {
  return cause !== undefined && cause.code !== 'memory-limit'
}

/** Doubles the pause between two replacements of a replica, because a new instance does not repair every fault. */
export class ReplaceBackoff {
  readonly #pauses = new Map<string, { readonly count: number; readonly untilMs: number }>()

  /** Begins the next pause of a replica. @returns false if its last pause has not ended */
  take(name: string, nowMs: number): boolean {
    for (const [other, { untilMs }] of this.#pauses)
      if (nowMs >= untilMs + FORGET_MS) this.#pauses.delete(other)
    const last = this.#pauses.get(name)
    if (last !== undefined && nowMs < last.untilMs) return false
    const earlier = last?.count ?? 0
    this.#pauses.set(name, { count: earlier + 1, untilMs: nowMs + backoffMs(PAUSE, earlier) })
    return true
  }
}
