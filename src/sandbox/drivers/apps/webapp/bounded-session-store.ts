import session from 'express-session'

/**
 * The maximum number of sessions, at about 300 bytes each. Without a limit, clients that never send
 * their cookie back would fill up the memory.
 */
const SESSIONS_MAX = 10_000

/**
 * An in-memory session store that evicts the least recently used session. It replaces express-session's
 * `MemoryStore`, which grows without limit.
 */
export class BoundedSessionStore extends session.Store {
  readonly #sessions = new Map<string, string>()

  override get(id: string, done: (failure: unknown, found?: session.SessionData | null) => void): void {
    const text = this.#sessions.get(id)
    done(null, text === undefined ? null : (JSON.parse(text) as session.SessionData))
  }

  override set(id: string, data: session.SessionData, done?: (failure?: unknown) => void): void {
    this.#sessions.delete(id) // Delete first, so that the session moves to the end of the map.
    this.#sessions.set(id, JSON.stringify(data))
    const [longestUnused] = this.#sessions.keys()
    if (this.#sessions.size > SESSIONS_MAX && longestUnused !== undefined)
      this.#sessions.delete(longestUnused)
    done?.()
  }

  override destroy(id: string, done?: (failure?: unknown) => void): void {
    this.#sessions.delete(id)
    done?.()
  }
}
