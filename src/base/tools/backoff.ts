/** The limits of an exponential backoff, in milliseconds. */
export interface Backoff {
  readonly minMs: number
  readonly maxMs: number
}

/**
 * Returns the next pause: `minMs` at first, then twice as long each time, up to `maxMs`.
 * @param earlierPauses the number of pauses in a row before this one
 */
export function backoffMs({ minMs, maxMs }: Backoff, earlierPauses: number): number {
  return Math.min(maxMs, minMs * 2 ** Math.max(0, earlierPauses))
}
