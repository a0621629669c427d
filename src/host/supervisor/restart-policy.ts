import { backoffMs, type Random } from '../../base/tools/index.ts'
import type { ServiceSettings } from './schema.ts'

/**
 * Decides when a service is restarted. Each short run doubles the pause before the restart.
 */
export class RestartPolicy {
  readonly #settings: ServiceSettings['restart']
  readonly #random: Random
  /** The number of consecutive runs that were shorter than `restart.stable`. */
  #shortRuns = 0

  constructor(settings: ServiceSettings['restart'], random: Random) {
    this.#settings = settings
    this.#random = random
  }

  /**
   * The number of failures in a row. It counts the runs that were shorter than `restart.stable`. It is
   * at least 1, because a crash after a long run is a failure too.
   */
  get failures(): number {
    return Math.max(1, this.#shortRuns)
  }

  /**
   * Records that the service exited unexpectedly, and returns the delay before its restart.
   * @param ranMs how long the service ran, or 0 if it could not be started
   * @returns undefined if the service has failed too often and must not be restarted
   */
  recordExitAndGetDelayMs(ranMs: number): number | undefined {
    const { min, max, stable, quarantine_after } = this.#settings
    this.#shortRuns = ranMs >= stable ? 0 : this.#shortRuns + 1
    if (quarantine_after > 0 && this.#shortRuns >= quarantine_after) return undefined
    const delayMs = backoffMs({ minMs: min, maxMs: max }, this.#shortRuns - 1)
    // Shorten the delay by a random amount, so that many hosts don't restart the service at the same
    // time.
    return Math.round(delayMs * (1 - this.#random.float() / 4))
  }

  reset(): void {
    this.#shortRuns = 0
  }
}
