import type { Clock, Timer } from '../../base/tools/index.ts'
import type { MemberEvent, MemberEventKind, SerfEvent, UserEvent } from './events.ts'
import type { SerfMember } from './member.ts'

/** The longest time between a batch's first event and its delivery, as in Serf. */
const BATCH_MS_MAX = 3000
/** A batch is delivered before `BATCH_MS_MAX` if no new event arrives for this long. */
const IDLE_MS = 1000

interface CoalescingListener {
  (event: SerfEvent): void
  flush(): void
}

/**
 * Returns a listener that passes events on to `listener` in batches, as HashiCorp's Serf does. A batch
 * contains the latest event for each member and, of the user events with the `coalesce` flag, the
 * newest of each name. All other events are passed on immediately.
 * @param options.keepsAll if true, all member events are delivered in order. If false, a member that
 *   fails and recovers within a second isn't reported, as in HashiCorp's Serf (serf#393, #465).
 */
export function coalesceEvents(
  listener: (event: SerfEvent) => void,
  clock: Clock,
  options: { readonly keepsAll?: boolean } = {},
): CoalescingListener {
  const memberEvents = options.keepsAll === true ? new AllMemberEvents() : new LatestMemberEvents()
  const memberBatcher = new Batcher(memberEvents, listener, clock)
  const userBatcher = new Batcher(new NewestUserEvents(), listener, clock)
  const addEvent = (event: SerfEvent): void => {
    if (isMemberEvent(event)) memberBatcher.add(event)
    else if (event.kind === 'user' && event.coalesce) userBatcher.add(event)
    else listener(event)
  }
  return Object.assign(addEvent, {
    flush: () => {
      memberBatcher.flush()
      userBatcher.flush()
    },
  })
}

export function isMemberEvent(event: SerfEvent): event is MemberEvent {
  return event.kind.startsWith('member-')
}

interface EventBuffer<T> {
  add(event: T): void
  takeAll(): T[]
}

/**
 * Collects events, and delivers them `BATCH_MS_MAX` after the first event or `IDLE_MS` after the latest
 * event, whichever comes first.
 */
class Batcher<T extends SerfEvent> {
  readonly #buffer: EventBuffer<T>
  readonly #listener: (event: T) => void
  readonly #clock: Clock
  #maxTimer: Timer | undefined
  #idleTimer: Timer | undefined

  constructor(buffer: EventBuffer<T>, listener: (event: T) => void, clock: Clock) {
    this.#buffer = buffer
    this.#listener = listener
    this.#clock = clock
  }

  add(event: T): void {
    this.#buffer.add(event)
    this.#maxTimer ??= this.#clock.after(BATCH_MS_MAX, () => this.flush())
    this.#idleTimer?.cancel()
    this.#idleTimer = this.#clock.after(IDLE_MS, () => this.flush())
  }

  flush(): void {
    this.#maxTimer?.cancel()
    this.#idleTimer?.cancel()
    this.#maxTimer = undefined // the next event starts a new timer
    this.#buffer.takeAll().forEach(this.#listener)
  }
}

class LatestMemberEvents implements EventBuffer<MemberEvent> {
  readonly #latest = new Map<string, { kind: MemberEventKind; member: SerfMember }>()
  /**
   * The kind of the last delivered event for each member. A member's next event is dropped if it is of
   * the same kind, unless that kind is `member-update`.
   */
  readonly #delivered = new Map<string, MemberEventKind>()

  add(event: MemberEvent): void {
    for (const member of event.members) this.#latest.set(member.name, { kind: event.kind, member })
  }

  takeAll(): MemberEvent[] {
    const byKind = new Map<MemberEventKind, SerfMember[]>()
    for (const [name, { kind, member }] of this.#latest) {
      if (kind !== 'member-update' && this.#delivered.get(name) === kind) continue
      if (kind === 'member-reap') this.#delivered.delete(name)
      else this.#delivered.set(name, kind)
      byKind.set(kind, [...(byKind.get(kind) ?? []), member])
    }
    this.#latest.clear()
    return [...byKind].map(([kind, members]) => ({ kind, members }))
  }
}

/**
 * Keeps all member events in their order. Drops only a `member-failed` that is followed by the member's
 * `member-leave`.
 */
class AllMemberEvents implements EventBuffer<MemberEvent> {
  /**
   * The buffered events. Consecutive events of the same kind are combined, unless they are about the
   * same member.
   */
  #events: { readonly kind: MemberEventKind; readonly members: Map<string, SerfMember> }[] = []

  add(event: MemberEvent): void {
    for (const member of event.members) {
      if (event.kind === 'member-leave') this.#dropMemberFailedEvent(member.name)
      const last = this.#events.at(-1)
      if (last?.kind === event.kind && !last.members.has(member.name))
        last.members.set(member.name, member)
      else this.#events.push({ kind: event.kind, members: new Map([[member.name, member]]) })
    }
  }

  takeAll(): MemberEvent[] {
    const events = this.#events.filter(({ members }) => members.size > 0)
    this.#events = []
    return events.map(({ kind, members }) => ({ kind, members: [...members.values()] }))
  }

  /**
   * Drops the member's latest buffered event if it is `member-failed`, because a member that is leaving
   * can appear to have failed until its leave message arrives.
   */
  #dropMemberFailedEvent(name: string): void {
    const latest = this.#events.findLast(({ members }) => members.has(name))
    if (latest?.kind === 'member-failed') latest.members.delete(name)
  }
}

/** Keeps the newest user event of each name, or several if they have the same Lamport time. */
class NewestUserEvents implements EventBuffer<UserEvent> {
  readonly #newest = new Map<string, UserEvent[]>()

  add(event: UserEvent): void {
    const newest = this.#newest.get(event.name) ?? []
    const newestLTime = newest[0]?.ltime ?? -1
    if (event.ltime > newestLTime) this.#newest.set(event.name, [event])
    else if (event.ltime === newestLTime) newest.push(event)
  }

  takeAll(): UserEvent[] {
    const events = [...this.#newest.values()].flat()
    this.#newest.clear()
    return events
  }
}
