import { InvalidResponseError, KeyNeededError, PeerUnreachableError } from '../api/index.ts'
import type { Clock } from '../../base/tools/index.ts'
import type { ClusterAlert } from '../node/sentences.ts'

type CannotAsk = Extract<ClusterAlert, { code: 'cannot-ask' }>

/** The feature for which a background request is sent. */
export type RequestPurpose = CannotAsk['purpose']

/**
 * How long requests to a host must keep failing before an alert is raised. Gossip detects a dead host
 * sooner than this, so the alert only fires for hosts that are alive but don't respond.
 */
const WARN_AFTER_MS = 30_000
/** A failure is forgotten if no further request to that node has failed for this long. */
const FORGET_AFTER_MS = 60_000

/** Turns failures of background requests into alerts, because they would otherwise go unnoticed. */
export class PeerOutages {
  readonly #clock: Pick<Clock, 'nowMs'>
  readonly #outages = new Map<string, { alert: CannotAsk; warnsAtMs: number; lastMs: number }>()

  constructor(clock: Pick<Clock, 'nowMs'>) {
    this.#clock = clock
  }

  /**
   * Records the result of a request to a node.
   * @param failure undefined if the node responded
   */
  recordResult(purpose: RequestPurpose, node: string, failure?: Error): void {
    const key = `${purpose} ${node}`
    const lacksKey = failure instanceof KeyNeededError
    if (
      !lacksKey &&
      !(failure instanceof PeerUnreachableError || failure instanceof InvalidResponseError)
    )
      return void this.#outages.delete(key)
    const lastMs = this.#clock.nowMs()
    this.#forgetOld()
    const warnsAtMs = this.#outages.get(key)?.warnsAtMs ?? lastMs + (lacksKey ? 0 : WARN_AFTER_MS)
    const alert = { code: 'cannot-ask', purpose, node, problem: failure.message } as const
    this.#outages.set(key, { alert, warnsAtMs, lastMs })
  }

  /** Returns at most one alert for each feature whose requests are failing (see `RequestPurpose`). */
  alerts(): ClusterAlert[] {
    this.#forgetOld()
    const due = [...this.#outages.values()].filter(({ warnsAtMs, lastMs }) => lastMs >= warnsAtMs)
    return [...new Map(due.map(({ alert }) => [alert.purpose, alert])).values()]
  }

  #forgetOld(): void {
    const oldestMs = this.#clock.nowMs() - FORGET_AFTER_MS
    for (const [key, { lastMs }] of this.#outages) if (lastMs < oldestMs) this.#outages.delete(key)
  }
}
