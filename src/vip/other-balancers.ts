/** Keeps the reports of the other balancers. Each is asked again as soon as it has answered. */
import { type Clock, messageOf, sleep } from '../base/index.ts'
import { FORGET_AFTER_MS, OTHERS_MAX, type Other, type Report, report } from './report.ts'
import type { AddressProblem } from './status.ts'

export interface BalancerRing {
  /** Maps the other members that call themselves balancers to their state. Any member can do that. */
  balancers(): ReadonlyMap<string, 'alive' | 'failed' | 'left'>
  /**
   * Asks with the balancer key. The answer comes when the report's version is not `since`, or after `REPORT_WAIT_MS`.
   * @throws if there is no answer within about a second
   */
  ask(node: string, since: number | undefined, signal: AbortSignal): Promise<unknown>
}

export const REPORT_WAIT_MS = 250
const FRESH_MS = 1_000
const RETRY_MS = 250
/** A member without the balancer key must not keep this agent busy. */
const STRANGER_RETRY_MS = 1_000
const STRANGERS_AT_ONCE = 8
const SILENT_AFTER_MS = 10_000
/** An agent that has just started believes the reports of its predecessor this long. */
const ADOPTED_MS = 10_000

interface Failure {
  readonly sinceMs: number
  readonly atMs: number
  readonly detail: string
}

export class OtherBalancers {
  readonly #ring: BalancerRing
  readonly #clock: Clock
  readonly #onReport: () => void
  readonly #startedAtMs: number
  readonly #known = new Map<string, { readonly report: Report; readonly heardAtMs: number }>()
  readonly #failures = new Map<string, Failure>()
  readonly #asked = new Set<string>()
  #states: ReturnType<BalancerRing['balancers']> = new Map()
  #abort = new AbortController()

  /** @param saved the reports that the previous agent on this host had */
  constructor(ring: BalancerRing, saved: readonly Report[], clock: Clock, onReport: () => void) {
    this.#ring = ring
    this.#clock = clock
    this.#onReport = onReport
    this.#startedAtMs = clock.nowMs()
    for (const report of saved)
      this.#known.set(report.node, { report, heardAtMs: this.#startedAtMs - FRESH_MS })
  }

  /** Looks at the ring again, and begins to ask new balancers. */
  refresh(): void {
    const nowMs = this.#clock.nowMs()
    const states = (this.#states = this.#ring.balancers())
    for (const node of this.#failures.keys()) if (!states.has(node)) this.#failures.delete(node)
    for (const [node, { heardAtMs }] of this.#known)
      if (nowMs - heardAtMs > FORGET_AFTER_MS && states.get(node) !== 'alive') this.#known.delete(node)
    const failedAtMs = (node: string) => this.#failures.get(node)?.atMs ?? -Infinity
    const due = [...states.keys()].filter(node => !this.#asked.has(node))
    for (const node of due.sort((a, b) => Number(failedAtMs(a) > failedAtMs(b)) - 0.5)) {
      const isKnown = this.#known.has(node)
      const hasRoom = isKnown || this.#asked.size < this.#known.size + STRANGERS_AT_ONCE
      const isAlive = states.get(node) === 'alive'
      const retryMs = isKnown && isAlive ? RETRY_MS : STRANGER_RETRY_MS
      if (hasRoom && (isKnown || isAlive) && nowMs - failedAtMs(node) >= retryMs)
        void this.#follow(node)
    }
  }

  /** Ends all questions until the next `refresh`. */
  pause(): void {
    this.#abort.abort()
    this.#abort = new AbortController()
  }

  reports(): Report[] {
    return [...this.#known.values()].map(({ report }) => report)
  }

  freshReports(nowMs: number): Report[] {
    const fresh = [...this.#known.values()].filter(({ heardAtMs }) => nowMs - heardAtMs < FRESH_MS)
    return fresh.map(({ report }) => report)
  }

  /** Returns the balancers that have the address in their reports. */
  of(ip: string, nowMs: number): Other[] {
    const isAdopting = nowMs - this.#startedAtMs < ADOPTED_MS
    return [...this.#known.values()].flatMap(({ report: { addresses, ...standing }, heardAtMs }) => {
      const address = addresses.find(shared => shared.ip === ip)
      const isFresh = nowMs - heardAtMs < FRESH_MS
      const state = this.#states.get(standing.node) ?? (isAdopting ? 'alive' : 'left')
      const isPresent = isFresh || state === 'alive'
      return address === undefined ? [] : { ...standing, ...address, heardAtMs, isFresh, isPresent }
    })
  }

  /** True unless the balancer has left the ring. */
  isMember(node: string): boolean {
    return (this.#states.get(node) ?? 'left') !== 'left'
  }

  /** True if the ring knows no other balancer. */
  get isEmpty(): boolean {
    return this.#states.size === 0
  }

  /** True if each alive balancer has answered this agent. */
  haveAllAnswered(): boolean {
    const hasAnswered = (node: string) =>
      (this.#known.get(node)?.heardAtMs ?? -Infinity) > this.#startedAtMs
    return [...this.#states].every(([node, state]) => state !== 'alive' || hasAnswered(node))
  }

  problems(nowMs: number): AddressProblem[] {
    return [...this.#failures]
      .filter(
        ([node, { sinceMs }]) =>
          this.#states.get(node) === 'alive' && nowMs - sinceMs > SILENT_AFTER_MS,
      )
      .slice(0, OTHERS_MAX)
      .map(([balancer, { detail }]) => ({ code: 'vip-balancer-silent', balancer, detail }))
  }

  async #follow(node: string): Promise<void> {
    const { signal } = this.#abort
    this.#asked.add(node)
    try {
      for (let since: number | undefined; ; ) {
        const answer = report.safeParse(await this.#ring.ask(node, since, signal))
        signal.throwIfAborted()
        if (!answer.success)
          throw new Error('its answer is not understood; it may have another version')
        // A member could pass the connection on to a real balancer.
        if (answer.data.node !== node) throw new Error('another balancer has answered')
        this.#take(answer.data)
        since = answer.data.version
        await sleep(this.#clock, 5, signal) // a limit for a balancer that always answers at once
      }
    } catch (failure) {
      const atMs = this.#clock.nowMs()
      const isAlive = this.#states.get(node) === 'alive'
      const sinceMs = (isAlive ? this.#failures.get(node)?.sinceMs : undefined) ?? atMs
      if (!signal.aborted) this.#failures.set(node, { sinceMs, atMs, detail: messageOf(failure) })
    } finally {
      this.#asked.delete(node)
    }
  }

  #take(report: Report): void {
    const nowMs = this.#clock.nowMs()
    if (!this.#known.has(report.node) && this.#known.size >= OTHERS_MAX) {
      const [oldest] = [...this.#known].sort(([, a], [, b]) => a.heardAtMs - b.heardAtMs)
      if (oldest === undefined || nowMs - oldest[1].heardAtMs < SILENT_AFTER_MS)
        throw new Error(`at most ${OTHERS_MAX + 1} balancers can share addresses`)
      this.#known.delete(oldest[0])
    }
    const isNews = this.#known.get(report.node)?.report.version !== report.version
    this.#known.set(report.node, { report, heardAtMs: nowMs })
    this.#failures.delete(report.node)
    if (isNews) this.#onReport()
  }
}
