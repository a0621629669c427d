import { assert, ipFromBytes, type LogFields } from '../../base/tools/index.ts'
import type { TimerQueue } from './timer-queue.ts'
import type { Awareness } from './awareness.ts'
import type { BroadcastQueue } from './broadcast-queue.ts'
import type { SwimEffect, SwimConfig } from './swim-types.ts'
import {
  type MemberInfo,
  type SwimEntry,
  isUp,
  type Member,
  META_BYTES_MAX,
  NAME_LENGTH_MAX,
  sameBytes,
  sameVersions,
} from './member.ts'
import type { SwimTable } from './swim-table.ts'
import {
  type Alive,
  type Dead,
  MEMBER_STATES,
  type PacketMessage,
  type PushPullNode,
  type Suspect,
} from './wire/messages.ts'
import { Suspicion, computeSuspicionTimes } from './suspicion.ts'
import { areValidVersions } from './version-check.ts'

/** The state and helper functions that the components of a `Swim` instance share. */
export interface SwimContext {
  readonly config: SwimConfig
  readonly table: SwimTable
  readonly queue: BroadcastQueue
  readonly awareness: Awareness
  readonly timers: TimerQueue
  /**
   * The member names that two different addresses claim. The members with these names are probed next.
   */
  readonly conflictingNames: Set<string>
  readonly wallMs: () => number
  readonly encode: (message: PacketMessage) => Uint8Array
  /**
   * Returns an object equal to `info` that may be shared with other nodes, which saves memory in the
   * simulator.
   */
  readonly intern: (info: MemberInfo) => MemberInfo
  readonly emit: (effect: SwimEffect) => void
  readonly log: (level: 'info' | 'warn', fields: LogFields, sentence: string) => void
}

const U32_MAX = 0xffff_ffff
/**
 * Incarnation numbers are only accepted up to this number plus the current Unix time in seconds. No
 * honest member reaches that limit.
 */
const INCARNATION_BASE = 2 ** 30

/** The fields that an alive message and an entry of a push/pull have in common. */
type AliveFields = Omit<Alive, 'type' | 'node'>

/**
 * Applies alive, suspect and dead messages to the member table. Refutes false messages about this node
 * (SWIM §4.2).
 */
export class Membership {
  readonly #context: SwimContext
  readonly local: SwimEntry
  isLeaving = false
  #nextReapMs = Number.NEGATIVE_INFINITY

  constructor(context: SwimContext, nowMs: number) {
    this.#context = context
    const { config } = context
    const ip = ipFromBytes(config.addr)
    assert(ip !== undefined, 'the advertised address has 4 or 16 bytes')
    const { name, addr, port, meta, vsn } = config
    this.local = context.table.add(context.intern({ name, addr, ip, port, meta, vsn }), nowMs)
    this.announceSelf(nowMs)
  }

  isLocal({ name }: Member): boolean {
    return name === this.#context.config.name
  }

  addAliveMembers(others: Iterable<Member>, nowMs: number): void {
    const { table, intern } = this.#context
    for (const { name, addr, ip, port, meta, vsn, incarnation } of others) {
      if (table.get(name) !== undefined) continue // for example this node itself
      const member = table.add(intern({ name, addr, ip, port, meta, vsn }), nowMs)
      member.incarnation = incarnation
      member.setState('alive', nowMs)
    }
  }

  createOwnAliveMessage(): Alive {
    const { name: node, addr, port, meta, vsn, incarnation } = this.local
    return { type: 'alive', incarnation, node, addr, port, meta, vsn }
  }

  /**
   * Gossips that this node is alive, and calls `done` once the message has been sent the required
   * number of times.
   */
  announceSelf(nowMs: number, done?: () => void): void {
    const isJoin = !isUp(this.local) // a new table entry starts out as `dead`
    this.#gossipOwnAliveMessage(this.local.incarnation, nowMs, done)
    this.#context.emit({ kind: 'changed', change: isJoin ? 'join' : 'update', member: this.local })
  }

  setMeta(meta: Uint8Array): void {
    this.local.info = this.#context.intern({ ...this.local.info, meta })
  }

  /**
   * Gossips that this node is leaving, and emits `left` once that is done. From now on, this node no
   * longer refutes messages that declare it dead.
   */
  leave(nowMs: number): void {
    if (this.isLeaving) return
    this.isLeaving = true
    this.handleDead(createLeaveMessage(this.local), nowMs)
  }

  handleAlive(alive: Alive, nowMs: number): void {
    if (this.#canChangeMember(alive.node, alive)) this.#applyAlive(alive, nowMs)
  }

  handleSuspect(suspect: Suspect, nowMs: number): void {
    const { table, config, log } = this.#context
    const { node, from, incarnation } = suspect
    const member = table.get(node)
    if (member === undefined || incarnation < member.incarnation) return
    if (!this.#isRefutableIncarnation(incarnation, member)) return
    if (member.state === 'suspect') return this.#confirmSuspicion(member, suspect, nowMs)
    if (member.state !== 'alive') return
    if (this.isLocal(member)) return this.#refute(incarnation, nowMs)
    this.#broadcast(node, suspect)
    member.incarnation = incarnation
    member.setState('suspect', nowMs)
    member.suspicion = new Suspicion(from, computeSuspicionTimes(table.size, config), nowMs)
    this.#setSuspicionTimer(member, member.suspicion, nowMs)
    log('info', { member: node, from, incarnation }, 'member is suspect')
  }

  handleDead(dead: Dead, nowMs: number): void {
    const { table, emit } = this.#context
    const member = table.get(dead.node)
    if (member === undefined || dead.incarnation < member.incarnation) return
    if (!this.#isRefutableIncarnation(dead.incarnation, member)) return
    this.#endSuspicion(member)
    if (!isUp(member)) return
    const isSelf = this.isLocal(member)
    if (isSelf && !this.isLeaving) return this.#refute(dead.incarnation, nowMs)
    this.#broadcast(member.name, dead, isSelf ? () => emit({ kind: 'left' }) : undefined)
    member.incarnation = dead.incarnation
    const hasLeft = dead.node === dead.from // see `createLeaveMessage`
    member.setState(hasLeft ? 'left' : 'dead', nowMs)
    emit({ kind: 'changed', change: 'leave', member })
  }

  /**
   * Applies one entry of a peer's member list. An entry in the state `dead` only makes the member
   * suspect, because the peer may be wrong.
   */
  mergeNode(entry: PushPullNode, nowMs: number): void {
    const { name: node, incarnation } = entry
    const state = MEMBER_STATES[entry.state]
    if (state === 'alive') {
      // Most entries contain nothing new, so check that first to avoid allocating a message for each of
      // them.
      if (this.#canChangeMember(node, entry)) this.#applyAlive({ type: 'alive', node, ...entry }, nowMs)
    } else if (state === 'suspect' || state === 'dead') {
      // Record the suspicion as coming from this node rather than from the peer, as Go's memberlist
      // does.
      this.handleSuspect({ type: 'suspect', incarnation, node, from: this.local.name }, nowMs)
    } else if (state === 'left') this.handleDead(createLeaveMessage(entry), nowMs)
  }

  #canChangeMember(node: string, alive: AliveFields): boolean {
    const member = this.#context.table.get(node)
    if (!this.#isRefutableIncarnation(alive.incarnation, member)) return false
    if (member === undefined) return isValidAliveMessage(node, alive)
    if (this.isLeaving && this.isLocal(member)) return false
    // An alive message with an outdated incarnation is normally ignored. Accept it if it names a
    // different address, because a node that restarted at a new address counts its incarnations from 1
    // again.
    return (
      (!this.#isStaleAlive(member, alive) || this.#hasOtherAddress(member, alive)) &&
      isValidAliveMessage(node, alive)
    )
  }

  /**
   * Returns false if an incarnation number is implausibly high. A member refutes a false message by
   * sending a higher number, so a forged message with the highest possible number could never be
   * refuted. The limit rises by one every second, so any accepted incarnation can soon be refuted
   * (docs/decisions/0051).
   */
  #isRefutableIncarnation(incarnation: number, member: Member | undefined): boolean {
    if (incarnation <= Math.max(INCARNATION_BASE, member?.incarnation ?? 0)) return true
    return incarnation < Math.min(INCARNATION_BASE + this.#context.wallMs() / 1_000, U32_MAX)
  }

  #isStaleAlive(member: Member, { incarnation }: AliveFields): boolean {
    const mayNeedRefutation = incarnation === member.incarnation && this.isLocal(member)
    return incarnation <= member.incarnation && !mayNeedRefutation
  }

  #hasOtherAddress(member: Member, { addr, port }: AliveFields): boolean {
    return member.port !== this.#portOrDefault(port) || !sameBytes(member.addr, addr)
  }

  #portOrDefault(port: number): number {
    return port === 0 ? this.#context.config.port : port
  }

  #applyAlive(alive: Alive, nowMs: number): void {
    const { table } = this.#context
    const existing = table.get(alive.node)
    if (existing === undefined && !this.#makeRoomForMember(alive.node, nowMs)) return
    const member = existing ?? table.add(this.#toMemberInfo(alive), nowMs)
    const hasOtherAddress = this.#hasOtherAddress(member, alive)
    if (hasOtherAddress && !this.#mayChangeAddress(member)) return this.#reportConflict(member, alive)
    if (!hasOtherAddress && this.#isStaleAlive(member, alive)) return
    this.#endSuspicion(member)
    if (this.isLocal(member)) this.#refuteAliveMessageIfWrong(alive, nowMs)
    else this.#updateMember(member, alive, nowMs)
  }

  /**
   * Makes room for a new member if the table is full, by removing the dead members that no longer
   * receive gossip.
   * @returns false if the table is still full
   */
  #makeRoomForMember(name: string, nowMs: number): boolean {
    const { table, config, log } = this.#context
    const isFull = () => table.size >= config.membersMax
    if (!isFull() || nowMs < this.#nextReapMs) return !isFull()
    this.#nextReapMs = nowMs + config.probeIntervalMs
    table.startRound(
      member =>
        !isUp(member) &&
        !this.isLocal(member) &&
        nowMs - member.stateChangedAtMs > config.gossipToTheDeadMs,
    )
    if (isFull())
      log(
        'warn',
        { member: name, max: config.membersMax },
        'ignoring new members, because the cluster is full',
      )
    return !isFull()
  }

  #toMemberInfo({ node: name, addr, port, meta, vsn }: Alive): MemberInfo {
    const ip = ipFromBytes(addr)
    assert(ip !== undefined && vsn !== undefined, 'only a valid alive message is applied')
    return this.#context.intern({ name, addr, ip, port: this.#portOrDefault(port), meta, vsn })
  }

  /**
   * Returns true if the member's name may move to another address, for example because its container
   * restarted on another host. That is only allowed if the member is dead, has left, or failed this
   * node's latest probe, so that nobody can steal the name of a member that responds.
   */
  #mayChangeAddress(member: SwimEntry): boolean {
    if (this.isLocal(member)) return false
    return !isUp(member) || (member.state === 'suspect' && member.hasFailedLastProbe)
  }

  /**
   * Reports that a node at another address claims an existing member's name, and makes that member the
   * next one to be probed.
   */
  #reportConflict(existing: SwimEntry, alive: Alive): void {
    if (!this.isLocal(existing)) {
      existing.conflictingAlive = alive
      this.#context.conflictingNames.add(existing.name)
    }
    const other = { ip: ipFromBytes(alive.addr) ?? '', port: this.#portOrDefault(alive.port) }
    this.#context.emit({ kind: 'conflict', existing, other })
  }

  #refuteAliveMessageIfWrong(alive: Alive, nowMs: number): void {
    const { incarnation, meta, vsn } = this.local
    const isSame =
      alive.vsn !== undefined && sameVersions(alive.vsn, vsn) && sameBytes(alive.meta, meta)
    if (alive.incarnation !== incarnation || !isSame) this.#refute(alive.incarnation, nowMs)
  }

  /**
   * Clears any pending name conflict for the member, because an ack or an alive message confirmed its
   * address.
   */
  confirmAddress(member: SwimEntry): void {
    member.hasFailedLastProbe = false
    member.conflictingAlive = undefined
    this.#context.conflictingNames.delete(member.name)
  }

  /**
   * Marks a member as suspect after a failed probe. If a node at another address has claimed the
   * member's name, the name moves to that address.
   */
  handleFailedProbe(member: SwimEntry, incarnation: number, nowMs: number): void {
    const { name: node, conflictingAlive } = member
    member.hasFailedLastProbe = true
    this.handleSuspect({ type: 'suspect', incarnation, node, from: this.local.name }, nowMs)
    if (conflictingAlive !== undefined) this.handleAlive(conflictingAlive, nowMs)
  }

  #updateMember(member: SwimEntry, alive: Alive, nowMs: number): void {
    this.confirmAddress(member)
    const isJoin = !isUp(member)
    const isUpdate = this.#hasOtherAddress(member, alive) || !sameBytes(member.meta, alive.meta)
    this.#broadcast(member.name, alive)
    member.incarnation = alive.incarnation
    member.info = this.#toMemberInfo(alive)
    if (member.state !== 'alive') member.setState('alive', nowMs)
    if (isJoin || isUpdate)
      this.#context.emit({ kind: 'changed', change: isJoin ? 'join' : 'update', member })
  }

  /** Refutes a false message about this node, by gossiping `alive` with a higher incarnation. */
  #refute(accusedIncarnation: number, nowMs: number): void {
    this.#context.awareness.worsen(1)
    this.#gossipOwnAliveMessage(Math.max(this.local.incarnation, accusedIncarnation), nowMs)
  }

  #gossipOwnAliveMessage(highestIncarnation: number, nowMs: number, done?: () => void): void {
    this.local.incarnation = Math.min(highestIncarnation + 1, U32_MAX)
    if (this.local.state !== 'alive') this.local.setState('alive', nowMs)
    this.#broadcast(this.local.name, this.createOwnAliveMessage(), done)
  }

  #confirmSuspicion(member: SwimEntry, suspect: Suspect, nowMs: number): void {
    const { suspicion } = member
    if (suspicion === undefined || !suspicion.confirm(suspect.from)) return
    this.#broadcast(suspect.node, suspect)
    this.#setSuspicionTimer(member, suspicion, nowMs)
  }

  /**
   * Sets the timer that declares a suspect dead. The timer is never set in the past, because `Swim`
   * would then assume that the process was suspended.
   */
  #setSuspicionTimer(member: SwimEntry, suspicion: Suspicion, nowMs: number): void {
    const { timers, log } = this.#context
    timers.cancel(suspicion.timer)
    suspicion.timer = timers.set(Math.max(nowMs, suspicion.dueMs()), atMs => {
      if (member.state !== 'suspect') return
      const { incarnation, name: node } = member
      const afterMs = Math.round(atMs - suspicion.startedAtMs)
      log(
        'info',
        { member: node, afterMs },
        'a suspected member did not refute the suspicion in time; marking it as dead',
      )
      this.handleDead({ type: 'dead', incarnation, node, from: this.local.name }, atMs)
    })
  }

  #endSuspicion(member: SwimEntry): void {
    if (member.suspicion === undefined) return
    this.#context.timers.cancel(member.suspicion.timer)
    member.suspicion = undefined
  }

  #broadcast(key: string, message: PacketMessage, done?: () => void): void {
    this.#context.queue.add({ key, message: this.#context.encode(message), done })
  }
}

/**
 * Creates the message which announces that a member has left. On the wire, that is a `dead` message in
 * which `from` equals `node`.
 */
export function createLeaveMessage({ name, incarnation }: Pick<Member, 'name' | 'incarnation'>): Dead {
  return { type: 'dead', incarnation, node: name, from: name }
}

function isValidAliveMessage(node: string, { vsn, meta, addr }: AliveFields): boolean {
  if (vsn === undefined || !areValidVersions(vsn)) return false
  if (node.length === 0 || node.length > NAME_LENGTH_MAX) return false
  return meta.length <= META_BYTES_MAX && ipFromBytes(addr) !== undefined
}
