/**
 * Runs joins in parallel where possible, because a join takes 10 s if an address doesn't respond. All
 * running joins share the `ignoresOldEvents` flag of `SerfCore`, so a join that needs a different value
 * for the flag waits until the running joins have finished.
 */
export class JoinQueue {
  readonly #running = new Set<Promise<void>>()
  #ignoreOldEvents = false
  /** Resolves when all waiting joins have started. */
  #lastStart: Promise<void> = Promise.resolve()
  readonly #onIdle: () => void

  constructor(onIdle: () => void) {
    this.#onIdle = onIdle
  }

  async run<T>(ignoreOldEvents: boolean, join: () => Promise<T>): Promise<T> {
    const finished = Promise.withResolvers<void>()
    this.#lastStart = this.#lastStart.then(async () => {
      if (this.#ignoreOldEvents !== ignoreOldEvents) await Promise.all(this.#running)
      this.#ignoreOldEvents = ignoreOldEvents
      this.#running.add(finished.promise)
    })
    await this.#lastStart
    try {
      return await join()
    } finally {
      this.#running.delete(finished.promise)
      finished.resolve()
      if (this.#running.size === 0) this.#onIdle()
    }
  }
}
