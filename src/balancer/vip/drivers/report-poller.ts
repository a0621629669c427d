/**
 * Long-polls the other load balancers for their reports. As soon as a load balancer responds, the next
 * request is sent.
 */
import { type Clock, messageOf, sleep } from '../../../base/tools/index.ts'
import { type OtherBalancers, SILENT_AFTER_MS } from '../other-balancers.ts'
import { OTHERS_MAX, type Report, report } from '../report.ts'
import type { AddressProblem } from '../status.ts'

/**
 * Requests another load balancer's report, authenticating with the balancer key. This is a long poll:
 * the response arrives when the report's version differs from `since`, or after `REPORT_WAIT_MS`.
 * @throws if there is no response within about a second
 */
export type AskForReport = (
  node: string,
  since: number | undefined,
  signal: AbortSignal,
) => Promise<unknown>

/**
 * Handles a received report. The poller waits for the returned promise before it sends the next request
 * to that load balancer.
 */
type OnReport = (report: Report, isNew: boolean, signal: AbortSignal) => Promise<void>

export const REPORT_WAIT_MS = 250
const RETRY_MS = 250
/**
 * The pause before retrying a load balancer that has never sent a report, or that the cluster doesn't
 * consider alive. Any member can announce itself as a load balancer, so the pause is long to stop a
 * malicious member from keeping this agent busy with failing requests.
 */
const UNTRUSTED_RETRY_MS = 1_000
const UNTRUSTED_CONCURRENCY_MAX = 8

interface Failure {
  readonly sinceMs: number
  readonly atMs: number
  readonly detail: string
}

export class ReportPoller {
  readonly #others: OtherBalancers
  readonly #ask: AskForReport
  readonly #clock: Clock
  readonly #onReport: OnReport
  readonly #failures = new Map<string, Failure>()
  readonly #pollingNodes = new Set<string>()
  #abort = new AbortController()

  constructor(others: OtherBalancers, ask: AskForReport, clock: Clock, onReport: OnReport) {
    this.#others = others
    this.#ask = ask
    this.#clock = clock
    this.#onReport = onReport
  }

  /** Starts polling new load balancers, and retries the load balancers whose last request failed. */
  refresh(): void {
    const nowMs = this.#clock.nowMs()
    const { members } = this.#others
    const known = new Set(this.#others.reports().map(({ node }) => node))
    for (const node of this.#failures.keys()) if (!members.has(node)) this.#failures.delete(node)
    const failedAtMs = (node: string) => this.#failures.get(node)?.atMs ?? -Infinity
    const due = [...members.keys()].filter(node => !this.#pollingNodes.has(node))
    for (const node of due.sort((a, b) => Number(failedAtMs(a) > failedAtMs(b)) - 0.5)) {
      const isKnown = known.has(node)
      const hasRoom = isKnown || this.#pollingNodes.size < known.size + UNTRUSTED_CONCURRENCY_MAX
      const isAlive = members.get(node) === 'alive'
      const retryMs = isKnown && isAlive ? RETRY_MS : UNTRUSTED_RETRY_MS
      if (hasRoom && (isKnown || isAlive) && nowMs - failedAtMs(node) >= retryMs)
        void this.#pollUntilFailure(node)
    }
  }

  /** Aborts all open requests. Polling starts again with the next `refresh`. */
  pause(): void {
    this.#abort.abort()
    this.#abort = new AbortController()
  }

  problems(nowMs: number): AddressProblem[] {
    return [...this.#failures]
      .filter(([node, { sinceMs }]) => this.#isAlive(node) && nowMs - sinceMs > SILENT_AFTER_MS)
      .slice(0, OTHERS_MAX)
      .map(([balancer, { detail }]) => ({ code: 'vip-balancer-silent', balancer, detail }))
  }

  async #pollUntilFailure(node: string): Promise<void> {
    const { signal } = this.#abort
    this.#pollingNodes.add(node)
    try {
      for (let since: number | undefined; ;) {
        const response = report.safeParse(await this.#ask(node, since, signal))
        signal.throwIfAborted()
        if (!response.success)
          throw new Error('its response could not be parsed; it may be running a different version')
        // Check the name in the report. A malicious member without the balancer key could otherwise
        // pass itself off as a load balancer, by relaying this connection to a real one.
        if (response.data.node !== node) throw new Error('a different load balancer answered')
        const isNew = this.#others.receiveReport(response.data, this.#clock.nowMs())
        this.#failures.delete(node)
        await this.#onReport(response.data, isNew, signal)
        since = response.data.version
        // Limits the request rate if a load balancer always responds immediately.
        await sleep(this.#clock, 5, signal)
      }
    } catch (failure) {
      const atMs = this.#clock.nowMs()
      const sinceMs = (this.#isAlive(node) ? this.#failures.get(node)?.sinceMs : undefined) ?? atMs
      if (!signal.aborted) this.#failures.set(node, { sinceMs, atMs, detail: messageOf(failure) })
    } finally {
      this.#pollingNodes.delete(node)
    }
  }

  #isAlive(node: string): boolean {
    return this.#others.members.get(node) === 'alive'
  }
}
