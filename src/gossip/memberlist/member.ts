import type { Address } from '../../base/tools/index.ts'
import type { Alive, MEMBER_STATES, Versions } from './wire/messages.ts'
import type { Suspicion } from './suspicion.ts'

export type MemberState = (typeof MEMBER_STATES)[number]

/** The data that a member announces. Immutable, because simulated nodes share the object. */
export interface MemberInfo {
  readonly name: string
  /** 4 or 16 bytes. Peers treat the two forms of an IPv4 address as different addresses. */
  readonly addr: Uint8Array
  /** `addr` as a string. An IPv4-mapped IPv6 address is shown as IPv4. */
  readonly ip: string
  readonly port: number
  readonly meta: Uint8Array
  readonly vsn: Versions
}

/**
 * A member of the cluster, as this node sees it. This is a live view, so its fields change when the
 * member does.
 */
export interface Member extends MemberInfo {
  readonly incarnation: number
  readonly state: MemberState
  /**
   * When `state` last changed. The time comes from the clock in `Swim`, which doesn't advance while the
   * process is suspended.
   */
  readonly stateChangedAtMs: number
}

/**
 * A member's entry in a `SwimTable`. Compare entries by name rather than by identity, because
 * `SwimTable.get` can return a new object each time.
 */
export interface SwimEntry extends Member {
  info: MemberInfo
  incarnation: number
  readonly state: MemberState
  readonly stateChangedAtMs: number
  /** Undefined unless the state is `suspect`. */
  suspicion: Suspicion | undefined
  hasFailedLastProbe: boolean
  /**
   * An alive message in which a node at another address claims this member's name. The message is
   * applied if the next probe of this member fails.
   */
  conflictingAlive: Alive | undefined
  setState(state: MemberState, nowMs: number): void
}

/** Getters for the fields of `info`, so that a table entry can be read like a `Member`. */
export abstract class MemberInfoGetters {
  abstract info: MemberInfo

  get name(): string {
    return this.info.name
  }

  get addr(): Uint8Array {
    return this.info.addr
  }

  get ip(): string {
    return this.info.ip
  }

  get port(): number {
    return this.info.port
  }

  get meta(): Uint8Array {
    return this.info.meta
  }

  get vsn(): Versions {
    return this.info.vsn
  }
}

/**
 * Once a node knows this many members, it ignores new members. The limit is more than twice the cluster
 * size that Muster is designed for. It is needed because a malicious member could announce any number
 * of fake members.
 */
export const MEMBERS_MAX = 500
/** The maximum size of a member's metadata (MetaMaxSize in Go's memberlist). */
export const META_BYTES_MAX = 512
/** The maximum length of a member's name, to limit memory. A DNS name has at most 253 characters. */
export const NAME_LENGTH_MAX = 512

/**
 * Returns true if the member responds to pings over TCP. Like the next two functions, this looks at
 * `vsn[1]`, the highest protocol version that the member understands.
 */
export const supportsStreamPings = (member: Member): boolean => member.vsn[1] >= 3
export const sendsNacks = (member: Member): boolean => member.vsn[1] >= 4
export const understandsCrc = (member: Member): boolean => member.vsn[1] >= 5

/** Returns true if the member is alive or suspect, which means that it has neither failed nor left. */
export const isUp = (member: Member): boolean => member.state === 'alive' || member.state === 'suspect'

export function addressOf(member: Member): Address {
  return { ip: member.ip, port: member.port }
}

export function sameBytes(a: Uint8Array, b: Uint8Array): boolean {
  if (a === b) return true
  if (a.length !== b.length) return false
  for (let i = 0; i < a.length; i++) if (a[i] !== b[i]) return false
  return true
}

export function sameVersions(a: Versions, b: Versions): boolean {
  return a === b || a.every((version, i) => version === b[i])
}
