/**
 * The maximum number of stored senders. It limits the memory, because senders can forge their
 * addresses.
 */
const SENDERS_MAX = 64
/** A sender is stored for this time after its last packet, and reported once in this time. */
const WINDOW_MS = 10 * 60_000

/**
 * Tracks the senders that encrypt with an unknown key. Either the sender or this node has missed a key
 * rotation.
 */
export class UnknownKeySenders {
  readonly #senders = new Map<string, { lastAtMs: number; reportedAtMs: number; wasAsked: boolean }>()

  /**
   * Records that `ip` has used an unknown key.
   * @param wasAsked true if this node has opened the connection to `ip`. The list has extra room for
   *   such senders, so that they still fit when forged addresses have filled it
   * @returns true if the sender must be reported now
   */
  add(ip: string, nowMs: number, wasAsked = false): boolean {
    this.#expire(nowMs)
    const sender = this.#senders.get(ip)
    if (sender === undefined && this.#senders.size >= (wasAsked ? 2 : 1) * SENDERS_MAX) return false
    const mustReport = sender === undefined || nowMs - sender.reportedAtMs >= WINDOW_MS
    this.#senders.set(ip, {
      lastAtMs: nowMs,
      reportedAtMs: mustReport ? nowMs : sender.reportedAtMs,
      wasAsked: wasAsked || sender?.wasAsked === true,
    })
    return mustReport
  }

  /** Forgets a sender. Call this after one of its packets was decrypted successfully. */
  remove(ip: string): void {
    this.#senders.delete(ip)
  }

  wasAsked(ip: string): boolean {
    return this.#senders.get(ip)?.wasAsked === true
  }

  recent(nowMs: number): string[] {
    this.#expire(nowMs)
    return [...this.#senders.keys()]
  }

  #expire(nowMs: number): void {
    for (const [ip, { lastAtMs }] of this.#senders)
      if (nowMs - lastAtMs > WINDOW_MS) this.#senders.delete(ip)
  }
}
