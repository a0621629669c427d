import * as z from 'zod'
import type { DeployEvent, DeployReport } from './responses.ts'
import type { Clock } from '../../base/tools/index.ts'

/** The progress of a deploy, without its events. */
export type DeployState = Omit<DeployReport, 'events' | 'count'>

/**
 * The schema of the file in which recent deploys are saved for the next agent. It only validates the
 * fields that the agent needs in order to start.
 */
export const SavedDeploys = z
  .array(
    z.looseObject({
      id: z.string(),
      service: z.string(),
      user: z.string(),
      hosts: z.array(z.looseObject({ node: z.string(), state: z.string() })),
      unchanged: z.array(z.string()),
      error: z.looseObject({ message: z.string() }).optional(),
    }),
  )
  .transform((saved: unknown) => saved as DeployState[])

/**
 * The size limit for the events of one deploy, above which the oldest events are dropped. The limit is
 * needed because a migration can produce unlimited output.
 */
const EVENT_CHARACTERS_MAX = 512 * 1024

/** The state and the events of one deploy, which commands read in order to show its progress. */
export class DeployRecord {
  #state: DeployState
  readonly #events: { readonly event: DeployEvent; readonly characters: number }[] = []
  /** The total number of events, including those that were dropped. */
  #count = 0
  #characters = 0
  readonly #waiting = new Set<() => void>()

  constructor(state: DeployState) {
    this.#state = state
  }

  get state(): DeployState {
    return this.#state
  }

  update(change: Partial<DeployState>): void {
    this.#state = { ...this.#state, ...change }
    this.#wake()
  }

  add(event: DeployEvent): void {
    const characters = JSON.stringify(event).length
    while (this.#events.length > 0 && this.#characters + characters > EVENT_CHARACTERS_MAX)
      this.#characters -= this.#events.shift()?.characters ?? 0
    this.#events.push({ event, characters })
    this.#characters += characters
    this.#count++
    this.#wake()
  }

  /**
   * Returns the state of the deploy, and its new events.
   * @param after the number of events that the caller has already seen. Without it, no event is returned
   */
  report(after = this.#count): DeployReport {
    const first = Math.max(0, this.#events.length - (this.#count - after))
    const events = this.#events.slice(first).map(({ event }) => event)
    return { ...this.#state, events, count: this.#count }
  }

  /**
   * Waits up to `waitMs` for the next change. Returns immediately if the deploy has finished or already
   * has more than `seenEventCount` events.
   */
  async waitForChange(seenEventCount: number, waitMs: number, clock: Clock): Promise<void> {
    if (this.#count > seenEventCount || this.#state.end !== undefined) return
    await new Promise<void>(resolve => {
      const wake = () => {
        timer.cancel()
        this.#waiting.delete(wake)
        resolve()
      }
      const timer = clock.after(waitMs, wake)
      this.#waiting.add(wake)
    })
  }

  #wake(): void {
    for (const wake of this.#waiting) wake()
  }
}
