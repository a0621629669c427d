import { PACKET_BYTES_MAX } from './wire/packet.ts'

/** Serf's `MaxQueueDepth`. */
const QUEUED_MAX = 4096

export interface Broadcast {
  readonly message: Uint8Array
  /** A newer broadcast replaces an older one with the same key. */
  readonly key?: string | undefined
  /** The time at which the message expires, so that `dropExpired` removes it. */
  readonly untilMs?: number | undefined
  /**
   * Called when the message leaves the queue, because it was sent often enough, or was replaced or
   * dropped.
   */
  readonly done?: (() => void) | undefined
}

interface Queued extends Broadcast {
  /** Newer messages have a higher number. */
  readonly order: number
  transmits: number
}

/**
 * Returns how many times each message is sent: `mult * ceil(log10(members + 1))`, but at least once.
 */
export function retransmitLimit(mult: number, members: number): number {
  return Math.max(1, mult * Math.ceil(Math.log10(members + 1)))
}

/**
 * The queue of messages that are waiting to be gossiped, like `TransmitLimitedQueue` in Go's
 * memberlist. The messages that were sent the fewest times go first. Ties go to the longer message, and
 * then to the newer message.
 */
export class BroadcastQueue {
  /** The messages, in the order in which they are sent. A packet takes the first messages that fit. */
  #queue: Queued[] = []
  readonly #byKey = new Map<string, Queued>()
  #nextOrder = 0

  get size(): number {
    return this.#queue.length
  }

  add({ message, key, untilMs, done }: Broadcast): void {
    const added = { message, key, untilMs, done, order: this.#nextOrder++, transmits: 0 }
    const replaced = key === undefined ? undefined : this.#byKey.get(key)
    if (key !== undefined) this.#byKey.set(key, added)
    if (replaced !== undefined) {
      this.#queue.splice(this.#findSortedIndex(replaced), 1)
      replaced.done?.()
    }
    // Limit the size and number of messages without a key, because a malicious member could make this
    // node queue any number of them. Messages with a key replace each other, so there are never more of
    // them than members.
    if (key === undefined && message.length > PACKET_BYTES_MAX) return done?.()
    this.#insert(added)
    if (key === undefined) this.prune(QUEUED_MAX)
  }

  /**
   * Returns the messages for one packet, and counts each of them as sent once more.
   * @param overhead the number of bytes that each message needs in addition to its length
   * @param budget the number of free bytes in the packet
   * @param limit how many times each message is sent in total (see `retransmitLimit`)
   */
  takeForPacket(overhead: number, budget: number, limit: number): Uint8Array[] {
    const taken: Queued[] = []
    let free = budget
    this.#queue = this.#queue.filter(item => {
      const bytes = item.message.length + overhead
      if (bytes > free) return true
      free -= bytes
      taken.push(item)
      return false
    })
    for (const item of taken)
      if (++item.transmits < limit) this.#insert(item)
      else this.#finishBroadcast(item)
    return taken.map(({ message }) => message)
  }

  /**
   * Shrinks the queue to at most `itemsMax` messages, keeping the messages that were sent the fewest
   * times.
   */
  prune(itemsMax: number): void {
    for (const item of this.#queue.splice(itemsMax)) this.#finishBroadcast(item)
  }

  dropExpired(nowMs: number): void {
    const isExpired = ({ untilMs = Infinity }: Queued) => nowMs >= untilMs
    const expired = this.#queue.filter(isExpired)
    if (expired.length > 0) this.#queue = this.#queue.filter(item => !isExpired(item))
    for (const item of expired) this.#finishBroadcast(item)
  }

  #insert(item: Queued): void {
    this.#queue.splice(this.#findSortedIndex(item), 0, item)
  }

  #finishBroadcast(item: Queued): void {
    if (item.key !== undefined) this.#byKey.delete(item.key)
    item.done?.()
  }

  /**
   * Returns the item's index in the sorted queue, or the index at which to insert the item if it isn't
   * queued.
   */
  #findSortedIndex(item: Queued): number {
    let low = 0
    let high = this.#queue.length
    while (low < high) {
      const middle = (low + high) >> 1
      if (isBefore(this.#queue[middle] as Queued, item)) low = middle + 1
      else high = middle
    }
    return low
  }
}

function isBefore(a: Queued, b: Queued): boolean {
  if (a.transmits !== b.transmits) return a.transmits < b.transmits
  if (a.message.length !== b.message.length) return a.message.length > b.message.length
  return a.order > b.order
}
