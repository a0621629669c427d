/**
 * The maximum number of senders to track. Without a limit, forged sender addresses could use up memory.
 */
const SENDERS_MAX = 64
/**
 * How long a sender is remembered after its last packet. Each sender is reported at most once in this
 * period.
 */
const WINDOW_MS = 10 * 60_000

/**
 * Tracks the addresses that send packets encrypted with an unknown key. That happens if either the
 * sender or this node missed a key rotation.
 */
export class UnknownKeySenders {
  readonly #senders = new Map<string, { lastAtMs: number; reportedAtMs: number; wasAsked: boolean }>()

  /**
   * Records that `ip` used an unknown key.
   * @param wasAsked true if this node opened the connection to `ip`. Extra room is reserved for such
   *   senders, so that forged addresses can't crowd them out.
   * @returns true if the sender should be reported now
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

  listRecentIps(nowMs: number): string[] {
    this.#expire(nowMs)
    return [...this.#senders.keys()]
  }

  #expire(nowMs: number): void {
    for (const [ip, { lastAtMs }] of this.#senders)
      if (nowMs - lastAtMs > WINDOW_MS) this.#senders.delete(ip)
  }
}
