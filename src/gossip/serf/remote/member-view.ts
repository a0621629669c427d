import { MEMBER_EVENT_KINDS, type MemberEvent, type MemberEventKind } from '../events.ts'
import type { SerfMember } from '../member.ts'

/**
 * Holds the member list of a real Serf agent, and tracks which changes were already delivered to
 * listeners. The agent's list shows a change at once. The event for the change arrives later, or never
 * if the connection is down.
 */
export class MemberView {
  #members = new Map<string, SerfMember>()
  /** The members as listeners know them from the delivered events. */
  readonly #delivered = new Map<string, SerfMember>()

  get(name: string): SerfMember | undefined {
    return this.#members.get(name)
  }

  all(): SerfMember[] {
    return [...this.#members.values()]
  }

  /**
   * Replaces the list, but keeps the objects of unchanged members.
   * @returns true on a change
   */
  update(list: readonly SerfMember[]): boolean {
    const before = this.#members
    const entries = list.map(member => {
      const old = before.get(member.name)
      const isSame = old !== undefined && fingerprint(old) === fingerprint(member)
      return [member.name, isSame ? old : member] as const
    })
    this.#members = new Map(entries)
    return (
      before.size !== this.#members.size ||
      entries.some(([name, member]) => before.get(name) !== member)
    )
  }

  /** Returns the part of an event that was not delivered yet, and marks it as delivered. */
  takeUndelivered(event: {
    readonly kind: string
    readonly members: readonly SerfMember[]
  }): MemberEvent[] {
    const kind = MEMBER_EVENT_KINDS.find(name => name === event.kind)
    if (kind === undefined) return []
    const members = event.members.filter(member => this.#isUndelivered(kind, member))
    for (const member of members) {
      if (kind === 'member-reap') this.#delivered.delete(member.name)
      else this.#delivered.set(member.name, member)
    }
    return members.length === 0 ? [] : [{ kind, members }]
  }

  /** Creates events for the changes that were not delivered, and marks them as delivered. */
  takeMissedEvents(): MemberEvent[] {
    const events = new Map<MemberEventKind, SerfMember[]>()
    const add = (kind: MemberEventKind, member: SerfMember) =>
      events.set(kind, [...(events.get(kind) ?? []), member])
    for (const member of this.#members.values()) {
      const kind = eventKindFor(this.#delivered.get(member.name), member)
      if (kind !== undefined) add(kind, member)
      this.#delivered.set(member.name, member)
    }
    for (const [name, member] of this.#delivered) {
      if (this.#members.has(name)) continue
      add('member-reap', member)
      this.#delivered.delete(name)
    }
    return [...events].map(([kind, members]) => ({ kind, members }))
  }

  #isUndelivered(kind: MemberEventKind, member: SerfMember): boolean {
    const delivered = this.#delivered.get(member.name)
    if (delivered === undefined) return kind !== 'member-reap'
    if (kind === 'member-join') return delivered.status === 'left' || delivered.status === 'failed'
    if (kind === 'member-leave') return delivered.status !== 'left'
    if (kind === 'member-failed') return delivered.status !== 'failed'
    return kind === 'member-reap' || fingerprint(delivered) !== fingerprint(member)
  }
}

/** Returns the kind of event that Serf sends for a change. Undefined if it sends none. */
function eventKindFor(before: SerfMember | undefined, now: SerfMember): MemberEventKind | undefined {
  if (now.status === 'failed') return before?.status === 'failed' ? undefined : 'member-failed'
  if (now.status === 'left') return before?.status === 'left' ? undefined : 'member-leave'
  if (before === undefined || before.status === 'failed' || before.status === 'left')
    return 'member-join'
  // Ignores the status, as Serf sends no event for a change between `alive` and `leaving`.
  const isSame =
    fingerprint({ ...before, status: 'alive' }) === fingerprint({ ...now, status: 'alive' })
  return isSame ? undefined : 'member-update'
}

function fingerprint({ name, ip, port, status, tags }: SerfMember): string {
  const sorted = Object.entries(tags).sort(([a], [b]) => (a < b ? -1 : 1))
  return JSON.stringify([name, ip, port, status, sorted])
}
