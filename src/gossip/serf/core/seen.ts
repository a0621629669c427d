import { sameBytes } from '../../memberlist/index.ts'
import type { LTime } from '../lamport.ts'
import type { RecentEvents } from '../messages.ts'

/** Events and queries are remembered for this many ticks of their Lamport clock, as in Serf. */
export const LTIMES_REMEMBERED = 512
/** The largest user event that Serf allows. */
export const USER_EVENT_BYTES_MAX = 9216
/**
 * The maximum number of events that are remembered for one Lamport time. The same limit applies to
 * queries.
 */
const PER_LTIME_MAX = 256
/**
 * The maximum total size of the remembered events. It is limited because every push/pull includes all
 * of them.
 */
const EVENTS_BYTES_MAX = 2 * 1024 * 1024
/**
 * The maximum number of events that are remembered. This is enforced through the size limit, by
 * counting each event as at least `EVENTS_BYTES_MAX / EVENTS_MAX` bytes.
 */
export const EVENTS_MAX = 2_048

/** All events with the same Lamport time. Undefined if the slot is free. */
type EventSlot = RecentEvents[number]

/**
 * Remembers recent user events, so that each event is delivered only once and can be passed on to new
 * members.
 */
export class SeenEvents {
  readonly #slots = Array<EventSlot>(LTIMES_REMEMBERED).fill(undefined)
  #bytes = 0
  /**
   * The latest Lamport time whose events were dropped to save space. Events up to this time count as
   * seen, because each push/pull would otherwise deliver the dropped events again.
   */
  #droppedLtime = -1

  get slots(): RecentEvents {
    return this.#slots
  }

  /**
   * Records an event as seen.
   * @returns false if the event was seen before, or if too many events have this Lamport time
   */
  add(ltime: LTime, name: string, payload: Uint8Array): boolean {
    if (ltime <= this.#droppedLtime) return false
    const index = ltime % LTIMES_REMEMBERED
    const slot = this.#slots[index]
    const events = slot?.ltime === ltime ? slot.events : []
    if (events.length >= PER_LTIME_MAX) return false
    if (events.some(event => event.name === name && sameBytes(event.payload, payload))) return false
    const copy = payload.slice() // because the payload is a view of the packet
    this.#replaceSlot(index, { ltime, events: [...events, { name, payload: copy }] })
    if (this.#bytes > EVENTS_BYTES_MAX) this.#dropOldestExcept(ltime)
    return true
  }

  #dropOldestExcept(added: LTime): void {
    const times = this.#slots.flatMap(slot => slot?.ltime ?? []).filter(ltime => ltime !== added)
    if (times.length === 0) return
    const oldest = Math.min(...times)
    this.#droppedLtime = Math.max(this.#droppedLtime, oldest)
    this.#replaceSlot(oldest % LTIMES_REMEMBERED, undefined)
  }

  #replaceSlot(index: number, slot: EventSlot): void {
    this.#bytes += countSlotBytes(slot) - countSlotBytes(this.#slots[index])
    this.#slots[index] = slot
  }
}

function countSlotBytes(slot: EventSlot): number {
  return (slot?.events ?? []).reduce(
    (sum, { name, payload }) =>
      sum + Math.max(name.length + payload.length, EVENTS_BYTES_MAX / EVENTS_MAX),
    0,
  )
}

/** Remembers the ids of recent queries, so that each is handled once. */
export class SeenQueries {
  readonly #slots: { readonly ltime: LTime; readonly ids: Set<number> }[] = []

  /**
   * Records a query as seen.
   * @returns false if the query was seen before, or if too many queries have this Lamport time
   */
  add(ltime: LTime, id: number): boolean {
    const index = ltime % LTIMES_REMEMBERED
    const slot = this.#slots[index]
    const ids = slot?.ltime === ltime ? slot.ids : new Set<number>()
    this.#slots[index] = { ltime, ids }
    if (ids.has(id) || ids.size >= PER_LTIME_MAX) return false
    ids.add(id)
    return true
  }
}
