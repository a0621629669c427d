import type { LTime } from '../lamport.ts'

interface BufferedIntent {
  readonly kind: 'join' | 'leave'
  readonly ltime: LTime
  readonly atMs: number
}

/**
 * The maximum number of buffered intents. A limit is needed because a peer can send intents for made-up
 * names. When the buffer is full, the oldest intent is deleted.
 */
const INTENTS_MAX = 8192

/** Buffers intents (join and leave messages) about members that memberlist hasn't reported yet. */
export class IntentBuffer {
  readonly #intents = new Map<string, BufferedIntent>()

  get(node: string): BufferedIntent | undefined {
    return this.#intents.get(node)
  }

  /**
   * Stores an intent, unless the buffer already has one for this node with the same or a later Lamport
   * time.
   * @returns true if the intent was stored
   */
  add(node: string, kind: 'join' | 'leave', ltime: LTime, nowMs: number): boolean {
    const stored = this.#intents.get(node)
    if (stored !== undefined && ltime <= stored.ltime) return false
    this.#intents.delete(node) // so that `set` adds it at the end, as the newest
    const [oldest] = this.#intents.keys()
    if (oldest !== undefined && this.#intents.size >= INTENTS_MAX) this.#intents.delete(oldest)
    this.#intents.set(node, { kind, ltime, atMs: nowMs })
    return true
  }

  expire(beforeMs: number): void {
    for (const [node, intent] of this.#intents) if (intent.atMs < beforeMs) this.#intents.delete(node)
  }
}
