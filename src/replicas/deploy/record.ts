import * as z from 'zod'
import type { DeployEvent, DeployReport } from '../../cluster/api/index.ts'
import type { Clock } from '../../base/tools/index.ts'

/** How far a deploy has come. */
export type DeployState = Omit<DeployReport, 'events' | 'count'>

/** The state of the last deploys, for the next agent. Checks the fields without which its start would fail. */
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

/** A release can write without end. The newest events are kept. */
const EVENT_CHARACTERS_MAX = 512 * 1024

/** The state and the events of one deploy, for the commands that follow it. */
export class DeployRecord {
  #state: DeployState
  readonly #events: { readonly event: DeployEvent; readonly characters: number }[] = []
  /** The number of all events, also of those that are no longer kept. */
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

  /** @param after leaves out so many events. Default: all */
  report(after = this.#count): DeployReport {
    const first = Math.max(0, this.#events.length - (this.#count - after))
    const events = this.#events.slice(first).map(({ event }) => event)
    return { ...this.#state, events, count: this.#count }
  }

  /** Resolves at the next change, at the latest after `waitMs`. Does not wait if there is news already. */
  async waitForNews(after: number, waitMs: number, clock: Clock): Promise<void> {
    if (this.#count > after || this.#state.end !== undefined) return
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
