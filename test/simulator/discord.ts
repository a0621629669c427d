import type { Member } from '../../src/gossip/memberlist/index.ts'
import type { Tags } from '../../src/gossip/serf/index.ts'
import type { SimulatedMember } from './simulated-member.ts'

/** The facts on which all members must agree. */
export interface Expected {
  /** Members that are running and haven't announced that they are leaving. */
  readonly present: readonly SimulatedMember[]
  /** Members that have stopped, by name, and whether they left or failed. */
  readonly gone: ReadonlyMap<string, 'left' | 'failed'>
  /** The user events, each with the members that were running when it was sent. */
  readonly events: readonly { readonly name: string; readonly audience: WeakSet<SimulatedMember> }[]
}

/** Describes the first error in a member's view, or returns undefined if the view is correct. */
export function discordOf(observer: SimulatedMember, expected: Expected): string | undefined {
  return (
    membersDiscord(observer, expected.present) ??
    serfDiscord(observer, expected) ??
    eventsDiscord(observer, expected)
  )
}

/** Checks that memberlist sees exactly the present members as alive, each with its latest metadata. */
function membersDiscord(
  { name: observer, swim }: SimulatedMember,
  present: Expected['present'],
): string | undefined {
  for (const { name, swim: subject } of present) {
    const seen = swim.member(name)
    if (seen?.state !== 'alive') return `${observer} sees ${name} as ${seen?.state ?? 'unknown'}`
    if (!sameMeta(seen, subject.local)) return `${observer} sees an old meta of ${name}`
  }
  const aliveCount = swim.aliveCount()
  return aliveCount === present.length
    ? undefined
    : `${observer} sees ${aliveCount} alive of ${present.length}`
}

/**
 * Checks Serf's view. Present members must be alive and have their current tags, and the Lamport time
 * of their status must be earlier than the observer's clock. Stopped members must have the expected
 * status, left or failed, but may also be unknown, because the observer may have started later.
 */
function serfDiscord(
  { name: observer, serf }: SimulatedMember,
  { present, gone }: Expected,
): string | undefined {
  if (serf === undefined) return undefined
  for (const { name, serf: subject } of present) {
    const seen = serf.core.member(name)
    if (seen?.status !== 'alive')
      return `${observer}'s Serf sees ${name} as ${seen?.status ?? 'unknown'}`
    if (!sameTags(seen.tags, subject?.core.member(name)?.tags ?? {}))
      return `${observer}'s Serf sees old tags of ${name}`
    if (seen.statusLTime >= serf.core.clock.time())
      return `${observer}'s clock is behind its status of ${name}`
  }
  for (const [name, expectedStatus] of gone) {
    const status = serf.core.member(name)?.status ?? expectedStatus
    if (status !== expectedStatus)
      return `${observer}'s Serf sees ${name} as ${status}, not ${expectedStatus}`
  }
  return undefined
}

/**
 * Checks that the observer received every user event that was sent while it was running, and that it
 * didn't receive any event twice.
 */
function eventsDiscord(observer: SimulatedMember, { events }: Expected): string | undefined {
  for (const { name, audience } of events) {
    const times = observer.serf?.delivered.get(name) ?? 0
    if (times > 1 || (times < 1 && audience.has(observer)))
      return `${observer.name} got ${name} ${times} times`
  }
  return undefined
}

function sameMeta(a: Member, b: Member): boolean {
  return a.meta === b.meta || Buffer.compare(a.meta, b.meta) === 0
}

function sameTags(a: Tags, b: Tags): boolean {
  const names = Object.keys(a)
  return names.length === Object.keys(b).length && names.every(name => a[name] === b[name])
}
