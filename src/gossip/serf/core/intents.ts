import type { LTime } from '../lamport.ts'

interface BufferedIntent {
  readonly kind: 'join' | 'leave'
  readonly ltime: LTime
  readonly atMs: number
}

/**
 * The maximum number of stored intents. It limits memory, since a peer can invent names. The oldest
 * intent is deleted first.
 */
const INTENTS_MAX = 8192

/** Keeps join and leave messages about members that memberlist has not reported yet. */
export class IntentBuffer {
  readonly #intents = new Map<string, BufferedIntent>()

  get(node: string): BufferedIntent | undefined {
    return this.#intents.get(node)
  }

  /** Stores an intent unless a newer one is stored. @returns whether it was stored */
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
