import { formatAddress, type Random } from '../../../base/tools/index.ts'
import { type Member, MEMBERS_MAX } from '../../memberlist/index.ts'
import { type SerfEffect, warning } from '../effects.ts'
import type { MemberEventKind } from '../events.ts'
import { FlapDamper } from './flap-damper.ts'
import { IntentBuffer } from './intents.ts'
import type { LTime } from '../lamport.ts'
import type { MemberStatus, SerfMember } from '../member.ts'
import { decodeTags } from '../tags.ts'

interface TableTiming {
  /** A failed member is removed after this time. Until then, this node tries to reach it. */
  readonly reconnectTimeoutMs: number
  /** A member that left is removed after this time. */
  readonly tombstoneTimeoutMs: number
  /** A leaving member is pruned only after this time, so that it can finish its leave. */
  readonly pruneDelayMs: number
}

const INTENT_TIMEOUT_MS = 5 * 60_000
/** So many members that have failed or left are kept also in a full table. */
const GONE_MEMBERS_MIN = 250

export interface IntentOutcome {
  readonly effects: SerfEffect[]
  /** False if the intent is old or was refuted. Accepted intents are gossiped further. */
  readonly isAccepted: boolean
}

/**
 * The table of all Serf members. memberlist reports which members are reachable. Intents (join and
 * leave messages) report which members leave on purpose.
 */
export class MemberTable {
  readonly #self: string
  readonly #timing: TableTiming
  readonly #onRemove: (name: string) => void
  readonly #intents = new IntentBuffer()
  readonly #members = new Map<string, SerfMember>()
  /** An index of the failed members, since `hasFailedMember` is called after every packet. */
  readonly #failed = new Map<string, SerfMember>()
  /** Maps the name of a leaving member to the time at which it is pruned (removed from the table). */
  readonly #pruneAtMs = new Map<string, number>()
  readonly #damper = new FlapDamper()
  /**
   * Maps each held member to the end of its hold. A held member is flapping: it has returned, but keeps
   * the status `failed`.
   */
  readonly #heldUntilMs = new Map<string, number>()

  constructor(self: string, timing: TableTiming, onRemove: (name: string) => void) {
    this.#self = self
    this.#timing = timing
    this.#onRemove = onRemove
  }

  get(name: string): SerfMember | undefined {
    return this.#members.get(name)
  }

  all(): SerfMember[] {
    return [...this.#members.values()]
  }

  get size(): number {
    return this.#members.size
  }

  count(status: MemberStatus): number {
    return this.all().filter(member => member.status === status).length
  }

  hasAlivePeer(): boolean {
    return this.all().some(member => member.status === 'alive' && member.name !== this.#self)
  }

  hasFailedMember(): boolean {
    return this.#failed.size > 0
  }

  /** Applies a change that memberlist reports. */
  apply(change: 'join' | 'leave' | 'update', member: Member, nowMs: number): SerfEffect[] {
    const known = this.#members.get(member.name)
    if (change === 'join') return this.#handleFound(known, member, nowMs)
    if (known === undefined) return []
    return change === 'leave' ? this.#handleLost(known, nowMs) : this.#updateFields(known, member)
  }

  joinIntent(node: string, ltime: LTime, nowMs: number): IntentOutcome {
    const member = this.#members.get(node)
    if (member === undefined)
      return { effects: [], isAccepted: this.#intents.add(node, 'join', ltime, nowMs) }
    if (ltime <= member.statusLTime) return { effects: [], isAccepted: false }
    const refutesLeave = member.status === 'leaving'
    const status = refutesLeave ? 'alive' : member.status
    const updated = this.#update(member, { statusLTime: ltime, status })
    return {
      effects: refutesLeave ? [{ kind: 'member-changed', member: updated }] : [],
      isAccepted: true,
    }
  }

  leaveIntent(node: string, ltime: LTime, prune: boolean, nowMs: number): IntentOutcome {
    const member = this.#members.get(node)
    if (member === undefined)
      return { effects: [], isAccepted: this.#intents.add(node, 'leave', ltime, nowMs) }
    if (ltime <= member.statusLTime) return { effects: [], isAccepted: false }
    const effects = this.#applyLeave(this.#update(member, { statusLTime: ltime }))
    if (prune) effects.push(...this.#prune(node, nowMs))
    return { effects, isAccepted: true }
  }

  /** Removes old intents, and members that failed or left long ago, or for which there is no room. */
  reap(nowMs: number): SerfEffect[] {
    this.#intents.expire(nowMs - INTENT_TIMEOUT_MS)
    const effects: SerfEffect[] = []
    const { reconnectTimeoutMs, tombstoneTimeoutMs } = this.#timing
    const newestFirst = this.all()
      .filter(isGone)
      .sort((a, b) => b.goneAtMs - a.goneAtMs)
    const room = Math.max(GONE_MEMBERS_MIN, MEMBERS_MAX - (this.size - newestFirst.length))
    effects.push(...newestFirst.slice(room).map(member => this.#remove(member)))
    for (const member of this.#members.values()) {
      const { status, goneAtMs } = member
      const timeoutMs = status === 'left' ? tombstoneTimeoutMs : reconnectTimeoutMs
      if (isGone(member) && nowMs - goneAtMs > timeoutMs) effects.push(this.#remove(member))
      // The number of flaps falls with time, but not for a held member, to show why it is
      // held.
      else if (member.flaps !== undefined && member.isHeld !== true)
        this.#update(member, { flaps: this.#flaps(member.name, nowMs) })
    }
    return effects
  }

  /**
   * Removes the leaving members that are due for pruning. Also marks a flapping member as alive when
   * its time in `#heldUntilMs` is over.
   */
  tick(nowMs: number): SerfEffect[] {
    const effects: SerfEffect[] = []
    for (const name of takeDue(this.#pruneAtMs, nowMs)) {
      const member = this.#members.get(name)
      // Serf also removes a member that still answers. Nothing would bring that member back.
      if (member !== undefined && isGone(member)) effects.push(this.#remove(member))
    }
    for (const name of takeDue(this.#heldUntilMs, nowMs)) {
      const member = this.#members.get(name)
      if (member?.status !== 'failed') continue
      const alive = this.#update(member, { status: 'alive', goneAtMs: 0, isHeld: false })
      effects.push(memberEvent('member-join', alive))
    }
    return effects
  }

  /** Returns when `tick` must be called next. Infinity if nothing is due. */
  nextTickMs(): number {
    return Math.min(...this.#pruneAtMs.values(), ...this.#heldUntilMs.values())
  }

  /**
   * Picks a random failed member to join again, or often none. All nodes do this, and together they
   * should try each failed member only about once per interval.
   */
  rejoinFailedMember(random: Random): SerfEffect[] {
    const failed = this.#unreachable()
    if (failed.length === 0) return []
    const reachableCount = Math.max(1, this.size - failed.length - this.count('left'))
    if (random.float() > failed.length / reachableCount) return []
    const member = failed[random.below(failed.length)] as SerfMember
    return [{ kind: 'join-failed-member', address: `${member.name}/${formatAddress(member)}` }]
  }

  /**
   * Picks a failed member to ping. Serf has no such ping, only `rejoinFailedMember`. So Serf takes 12
   * to 54 s to find a balancer that has restarted without its saved state.
   * @param counter grows by 1 with each call, so that the failed members are pinged in turn
   */
  pingFailedMember(counter: number): SerfEffect[] {
    const failed = this.#unreachable()
    const member = failed[counter % failed.length]
    if (member === undefined) return []
    return [{ kind: 'ping-failed-member', node: member.name, to: { ip: member.ip, port: member.port } }]
  }

  /**
   * Returns the failed members that are really unreachable. A member with `isHeld` is left out: it has
   * returned, and keeps the status `failed` only because it flaps.
   */
  #unreachable(): SerfMember[] {
    return [...this.#failed.values()].filter(member => member.isHeld !== true)
  }

  #handleFound(known: SerfMember | undefined, reported: Member, nowMs: number): SerfEffect[] {
    const holdMs = known?.status === 'failed' ? this.#damper.holdMs(reported.name, nowMs) : 0
    if (known !== undefined && holdMs > 0) return this.#hold(known, reported, holdMs, nowMs)
    const intent = known === undefined ? this.#intents.get(reported.name) : undefined
    const { fields, effects } = fieldsOf(reported)
    const member: SerfMember = {
      ...fields,
      status: intent?.kind === 'leave' ? 'leaving' : 'alive',
      statusLTime: known?.statusLTime ?? intent?.ltime ?? 0,
      goneAtMs: 0,
    }
    this.#store(member)
    return [...effects, memberEvent('member-join', member)]
  }

  /** Handles a member that memberlist has lost: if it was not leaving, it has failed. */
  #handleLost(known: SerfMember, nowMs: number): SerfEffect[] {
    const wasHeld = this.#heldUntilMs.delete(known.name)
    if (known.status === 'leaving')
      return [memberEvent('member-leave', this.#update(known, { status: 'left', goneAtMs: nowMs }))]
    if (known.status !== 'alive' && !wasHeld) return [] // it was lost before
    this.#damper.recordFailure(known.name, nowMs)
    const flaps = this.#flaps(known.name, nowMs)
    const member = this.#update(known, { status: 'failed', goneAtMs: nowMs, flaps })
    if (!wasHeld) return [memberEvent('member-failed', member)]
    // A held member already counted as failed, so there is no second `member-failed`.
    return [{ kind: 'member-changed', member: this.#update(member, { isHeld: false }) }]
  }

  /** Returns how often a member has failed recently. Undefined if it was at most once. */
  #flaps(name: string, nowMs: number): number | undefined {
    const flaps = Math.floor(this.#damper.penalty(name, nowMs))
    return flaps > 1 ? flaps : undefined
  }

  /** Holds a flapping member that has returned: it counts as failed for another `holdMs`. */
  #hold(known: SerfMember, reported: Member, holdMs: number, nowMs: number): SerfEffect[] {
    this.#heldUntilMs.set(known.name, nowMs + holdMs)
    const { fields, effects } = fieldsOf(reported)
    const member = this.#update(known, {
      ...fields,
      isHeld: true,
      flaps: this.#flaps(known.name, nowMs),
    })
    const sentence = 'a member is flapping; treating it as failed for a while'
    const details = { member: member.name, forMs: Math.round(holdMs), flaps: member.flaps }
    return [...effects, warning(sentence, details), { kind: 'member-changed', member }]
  }

  #updateFields(known: SerfMember, reported: Member): SerfEffect[] {
    const { fields, effects } = fieldsOf(reported)
    const member = this.#update(known, fields)
    if (member.isHeld === true) return [...effects, { kind: 'member-changed', member }]
    return [...effects, memberEvent('member-update', member)]
  }

  /** Applies a leave message: a member that answers is now leaving, and a failed member has left. */
  #applyLeave(member: SerfMember): SerfEffect[] {
    const wasHeld = this.#heldUntilMs.delete(member.name)
    if (member.status === 'alive' || wasHeld) {
      const changes = { status: 'leaving', ...(wasHeld && { isHeld: false, goneAtMs: 0 }) } as const
      return [{ kind: 'member-changed', member: this.#update(member, changes) }]
    }
    if (member.status !== 'failed') return []
    return [memberEvent('member-leave', this.#update(member, { status: 'left' }))]
  }

  #prune(name: string, nowMs: number): SerfEffect[] {
    const member = this.#members.get(name)
    if (member === undefined) return []
    if (member.status !== 'leaving') return [this.#remove(member)]
    this.#pruneAtMs.set(name, nowMs + this.#timing.pruneDelayMs)
    return []
  }

  #remove(member: SerfMember): SerfEffect {
    this.#members.delete(member.name)
    this.#failed.delete(member.name)
    this.#heldUntilMs.delete(member.name)
    this.#damper.forget(member.name)
    this.#onRemove(member.name)
    return memberEvent('member-reap', member)
  }

  #update(member: SerfMember, changes: Partial<SerfMember>): SerfMember {
    const next = { ...member, ...changes }
    this.#store(next)
    return next
  }

  #store(member: SerfMember): void {
    this.#members.set(member.name, member)
    if (member.status === 'failed') this.#failed.set(member.name, member)
    else this.#failed.delete(member.name)
  }
}

/** True if memberlist has lost the member. */
function isGone({ status, isHeld }: SerfMember): boolean {
  return status === 'left' || (status === 'failed' && isHeld !== true)
}

function takeDue(times: Map<string, number>, nowMs: number): string[] {
  const names = [...times].flatMap(([name, atMs]) => (atMs <= nowMs ? [name] : []))
  for (const name of names) times.delete(name)
  return names
}

function memberEvent(kind: MemberEventKind, member: SerfMember): SerfEffect {
  return { kind: 'event', event: { kind, members: [member] } }
}

/** Returns the fields that memberlist knows, and a warning if the tags are malformed. */
function fieldsOf({ name, addr, ip, port, meta, vsn }: Member) {
  const { tags, isValid } = decodeTags(meta)
  const [protocolMin, protocolMax, protocolCur, delegateMin, delegateMax, delegateCur] = vsn
  const versions = { protocolMin, protocolMax, protocolCur, delegateMin, delegateMax, delegateCur }
  const effects = isValid ? [] : [warning("ignored a member's malformed tags", { member: name })]
  return { fields: { name, addr, ip, port, tags, ...versions }, effects }
}
