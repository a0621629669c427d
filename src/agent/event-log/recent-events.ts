import type { EventPage, EventReport } from '../../cluster/api/index.ts'
import { type Clock, formatAddress } from '../../base/tools/index.ts'
import type { SerfEvent, SerfMember } from '../../gossip/serf/index.ts'
import { isOwnQuery } from '../../cluster/peers/index.ts'

/** The number of events that are kept: enough for a day if few members change. */
const EVENTS_MAX = 4096
const BYTES_MAX = 4 * 1024 * 1024
const PAGE_EVENTS_MAX = 512
/**
 * The first event's index is the start time in ms, multiplied by this number. So indexes keep growing
 * across restarts.
 */
const INDEX_PER_MS = 1000

/**
 * Keeps the latest Serf events, each with an index. A client asks for the events after the last index
 * that it has seen.
 */
export class RecentSerfEvents {
  readonly #clock: Clock
  readonly #entries: { readonly report: EventReport; readonly bytes: number }[] = []
  readonly #waiting = new Set<() => void>()
  #nextIndex: number
  #oldestIndex: number
  #bytes = 0

  constructor(clock: Clock) {
    this.#clock = clock
    this.#nextIndex = Math.floor(clock.wallMs()) * INDEX_PER_MS
    this.#oldestIndex = this.#nextIndex
  }

  append(event: SerfEvent): void {
    if (isOwnQuery(event)) return
    const report = reportOf(event, this.#nextIndex++, new Date(this.#clock.wallMs()).toISOString())
    const bytes = JSON.stringify(report).length
    this.#entries.push({ report, bytes })
    this.#bytes += bytes
    while (this.#entries.length > EVENTS_MAX || this.#bytes > BYTES_MAX) this.#deleteOldest()
    for (const wake of this.#waiting) wake()
  }

  /**
   * Returns the events after index `since`. If there are none, waits up to `waitMs` for one.
   * @param since undefined: only events after this call
   */
  async after(since: number | undefined, waitMs: number): Promise<EventPage> {
    // An index from before a restart can be higher if the clock was set back.
    const isFromFuture = since !== undefined && since >= this.#nextIndex
    const from = isFromFuture ? 0 : (since ?? this.#nextIndex - 1) + 1
    if (from >= this.#nextIndex && waitMs > 0) await this.#nextEvent(waitMs)
    const events = this.#entries.filter(({ report }) => report.index >= from).slice(0, PAGE_EVENTS_MAX)
    const nextSince = events.at(-1)?.report.index ?? Math.max(from, this.#oldestIndex) - 1
    return {
      events: events.map(({ report }) => report),
      last: nextSince,
      missed: from < this.#oldestIndex,
    }
  }

  #nextEvent(waitMs: number): Promise<void> {
    return new Promise(resolve => {
      const done = () => {
        timer.cancel()
        this.#waiting.delete(done)
        resolve()
      }
      const timer = this.#clock.after(waitMs, done)
      this.#waiting.add(done)
    })
  }

  #deleteOldest(): void {
    const first = this.#entries.shift()
    if (first === undefined) return
    this.#bytes -= first.bytes
    this.#oldestIndex = first.report.index + 1
  }
}

function reportOf(event: SerfEvent, index: number, at: string): EventReport {
  if (event.kind === 'user' || event.kind === 'query') {
    const { kind, name, ltime } = event
    return { index, at, event: kind, name, ltime, payload: Buffer.from(event.payload).toString() }
  }
  if (event.kind === 'conflict-lost') return { index, at, event: event.kind, name: event.name }
  return { index, at, event: event.kind, members: event.members.map(memberReport) }
}

export function memberReport({ name, ip, port, status, tags }: SerfMember) {
  return { name, address: formatAddress({ ip, port }), status, tags }
}
