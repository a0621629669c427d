import { BroadcastQueue } from '../../memberlist/index.ts'
import { type SerfEffect, warnAboutImplausibleTime, warning } from '../effects.ts'
import { MessageTooLargeError } from '../errors.ts'
import { LamportClock, type LTime } from '../lamport.ts'
import { encodeSerfMessage, type RecentEvents, type UserEventMessage } from '../messages.ts'
import { EVENTS_MAX, LTIMES_REMEMBERED, SeenEvents, USER_EVENT_BYTES_MAX } from './seen.ts'

/** Sends and receives user events, as Serf 0.10 does. Each node delivers an event once. */
export class UserEvents {
  readonly clock: LamportClock
  readonly queue = new BroadcastQueue()
  readonly #bytesMax: number
  readonly #seen = new SeenEvents()
  /**
   * The lowest Lamport time of an event that is still delivered. Earlier events were sent before this
   * node restarted or joined.
   */
  #ltimeMin: LTime = 0

  /**
   * @param bytesMax the size limit for events that this node sends, which applies both before and after
   *   encoding
   */
  constructor(bytesMax: number, wallMs: () => number) {
    this.clock = new LamportClock(wallMs)
    this.#bytesMax = bytesMax
  }

  /**
   * Restores the Lamport clock from Serf's snapshot file. Events up to this time aren't delivered
   * again.
   */
  restoreClock(ltime: LTime): void {
    if (this.clock.witness(ltime)) this.#ltimeMin = ltime + 1
  }

  ignoreBefore(ltime: LTime): void {
    this.#ltimeMin = Math.max(this.#ltimeMin, ltime)
  }

  /**
   * Gossips a user event, and also delivers it on this node.
   * @throws MessageTooLargeError if the event exceeds the size limit
   */
  send(name: string, payload: Uint8Array, coalesce: boolean): SerfEffect[] {
    // Both error messages use Serf's wording.
    const problem = `exceeds configured limit of ${this.#bytesMax} bytes`
    if (Buffer.byteLength(name) + payload.length > this.#bytesMax)
      throw new MessageTooLargeError(`user event ${problem} before encoding`)
    const message = { type: 'userEvent', ltime: this.clock.time(), name, payload, coalesce } as const
    const body = encodeSerfMessage(message)
    if (body.length > this.#bytesMax)
      throw new MessageTooLargeError(`encoded user event ${problem} after encoding`)
    this.clock.increment()
    return this.receive(message, body)
  }

  /** Gossips and delivers an event if it is new and not too large. */
  receive(message: UserEventMessage, body: Uint8Array): SerfEffect[] {
    const { ltime, name, coalesce } = message
    if (!this.clock.witness(ltime)) return warnAboutImplausibleTime(message.type, ltime)
    if (ltime < this.#ltimeMin) return []
    if (ltime < this.clock.time() - LTIMES_REMEMBERED)
      return [warning('ignored a user event that is too old', { name, ltime })]
    if (body.length > USER_EVENT_BYTES_MAX)
      return [warning('ignored a user event that is too large', { name, bytes: body.length })]
    if (!this.#seen.add(ltime, name, message.payload)) return []
    this.queue.add({ message: body.slice() })
    const payload = message.payload.slice()
    return [{ kind: 'event', event: { kind: 'user', name, payload, ltime, coalesce } }]
  }

  /**
   * Delivers the recent events that a peer sent in a push/pull. Warnings are suppressed, because it is
   * normal for a push/pull to contain old events.
   */
  merge(recent: RecentEvents): SerfEffect[] {
    const slots = recent.slice(0, LTIMES_REMEMBERED).filter(slot => slot !== undefined)
    const messages = slots.flatMap(({ ltime, events }) =>
      events.map(event => ({ type: 'userEvent', ltime, coalesce: false, ...event }) as const),
    )
    return messages
      .slice(0, EVENTS_MAX)
      .flatMap(message => this.receive(message, encodeSerfMessage(message)))
      .filter(({ kind }) => kind !== 'warning')
  }

  recent(): RecentEvents {
    return this.#seen.slots
  }
}
