import { messageOf } from './errors.ts'
import type { Log } from './log.ts'

/**
 * A list of listeners. If one throws, the error is logged, and the others are still called.
 */
export class Listeners<T = void> {
  readonly #listeners = new Set<(event: T) => void>()
  readonly #log: Log
  readonly #topic: string

  /**
   * Creates an empty list of listeners.
   * @param topic identifies the kind of event in the log if a listener throws
   */
  constructor(topic: string, log: Log) {
    this.#topic = topic
    this.#log = log
  }

  add(listener: (event: T) => void): () => void {
    this.#listeners.add(listener)
    return () => void this.#listeners.delete(listener)
  }

  notify(event: T): void {
    for (const listener of this.#listeners) {
      try {
        listener(event)
      } catch (failure) {
        this.#log.error({ of: this.#topic, reason: messageOf(failure) }, 'a listener failed')
      }
    }
  }
}
