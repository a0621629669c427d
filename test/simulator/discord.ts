import type { Member } from '../../src/gossip/memberlist/index.ts'
import type { Tags } from '../../src/gossip/serf/index.ts'
import type { SimulatedMember } from './simulated-member.ts'

/** The facts on which all members must agree. */
export interface Expected {
  /** Members that run and have not announced their leave. */
  readonly present: readonly SimulatedMember[]
  /** Members that have stopped, by name, and whether they left or failed. */
  readonly gone: ReadonlyMap<string, 'left' | 'failed'>
  /** User events, and the members that ran when each was sent. */
  readonly events: readonly { readonly name: string; readonly audience: WeakSet<SimulatedMember> }[]
}

/**
 * Describes the first error in a member's view in a sentence. Undefined if the view is correct.
 */
export function discordOf(observer: SimulatedMember, expected: Expected): string | undefined {
  return (
    membersDiscord(observer, expected.present) ??
    serfDiscord(observer, expected) ??
    eventsDiscord(observer, expected)
  )
}

/** Checks memberlist: exactly the present members are alive, each with its newest meta. */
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
 * Checks Serf. Present members are alive, with their tags. Stopped members have left or failed;
 * a member that started later need not know them. No status has a later Lamport time than the
 * observer's own clock.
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
 * Checks user events: all members that ran when an event was sent got it, and no member got it
 * twice.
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
