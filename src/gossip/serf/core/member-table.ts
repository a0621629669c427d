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
  /**
   * How long a failed member stays in the table. During that time, this node keeps trying to reach it.
   */
  readonly reconnectTimeoutMs: number
  /** How long a member that has left stays in the table. */
  readonly tombstoneTimeoutMs: number
  /** How long to wait before pruning a member that is still leaving, so that it can finish leaving. */
  readonly pruneDelayMs: number
}

const INTENT_TIMEOUT_MS = 5 * 60_000
/**
 * The number of failed or left members that the table always has room for, even if it is otherwise
 * full.
 */
const GONE_MEMBERS_MIN = 250

export interface IntentOutcome {
  readonly effects: SerfEffect[]
  /**
   * False if the intent is outdated or was refuted. Only accepted intents are gossiped on to other
   * members.
   */
  readonly isAccepted: boolean
}

/**
 * The table of all Serf members. It combines two sources: memberlist reports which members are
 * reachable, and intents (join and leave messages) say which members are leaving on purpose.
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
   * The time at which each held member is released. A held member is one that has recovered, but keeps
   * the status `failed` for a while because it is flapping.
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
    if (change === 'join') return this.#handleMemberUp(known, member, nowMs)
    if (known === undefined) return []
    return change === 'leave' ? this.#handleMemberDown(known, nowMs) : this.#updateFields(known, member)
  }

  applyJoinIntent(node: string, ltime: LTime, nowMs: number): IntentOutcome {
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

  applyLeaveIntent(node: string, ltime: LTime, prune: boolean, nowMs: number): IntentOutcome {
    const member = this.#members.get(node)
    if (member === undefined)
      return { effects: [], isAccepted: this.#intents.add(node, 'leave', ltime, nowMs) }
    if (ltime <= member.statusLTime) return { effects: [], isAccepted: false }
    const effects = this.#applyLeave(this.#update(member, { statusLTime: ltime }))
    if (prune) effects.push(...this.#prune(node, nowMs))
    return { effects, isAccepted: true }
  }

  /**
   * Removes expired intents, and members that failed or left long ago. If there are too many failed or
   * left members, the oldest of them are removed early.
   */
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
      // Let the count of recent failures (`flaps`) decay over time. The exception is a held member,
      // which has recovered but keeps the status `failed` because it is flapping. Its count is kept to
      // explain that status.
      else if (member.flaps !== undefined && member.isHeld !== true)
        this.#update(member, { flaps: this.#countRecentFlaps(member.name, nowMs) })
    }
    return effects
  }

  /**
   * Removes the members that are due to be pruned. Also marks flapping members as alive once their
   * waiting time is over, because such members keep the status `failed` for a while after they recover.
   */
  tick(nowMs: number): SerfEffect[] {
    const effects: SerfEffect[] = []
    for (const name of removeDueNames(this.#pruneAtMs, nowMs)) {
      const member = this.#members.get(name)
      // Unlike HashiCorp's Serf, don't remove a member that still responds, because nothing would add
      // it to the table again.
      if (member !== undefined && isGone(member)) effects.push(this.#remove(member))
    }
    for (const name of removeDueNames(this.#heldUntilMs, nowMs)) {
      const member = this.#members.get(name)
      if (member?.status !== 'failed') continue
      const alive = this.#update(member, { status: 'alive', goneAtMs: 0, isHeld: false })
      effects.push(createMemberEventEffect('member-join', alive))
    }
    return effects
  }

  /** Returns when `tick` must be called next. Infinity if nothing is due. */
  nextTickMs(): number {
    return Math.min(...this.#pruneAtMs.values(), ...this.#heldUntilMs.values())
  }

  /**
   * Picks at most one random failed member to rejoin. Because every node does this, a node often picks
   * none, so that the cluster as a whole tries each failed member about once per interval.
   */
  rejoinFailedMember(random: Random): SerfEffect[] {
    const failed = this.#listUnreachableMembers()
    if (failed.length === 0) return []
    const reachableCount = Math.max(1, this.size - failed.length - this.count('left'))
    if (random.float() > failed.length / reachableCount) return []
    const member = failed[random.below(failed.length)] as SerfMember
    return [{ kind: 'join-failed-member', address: `${member.name}/${formatAddress(member)}` }]
  }

  /**
   * Picks a failed member to ping. HashiCorp's Serf has no such ping and relies only on its equivalent
   * of `rejoinFailedMember`. As a result, it needs 12 to 54 s to find a load balancer that restarted
   * without its saved state.
   * @param counter must increase by 1 with each call, so that the failed members are pinged in turn
   */
  pingFailedMember(counter: number): SerfEffect[] {
    const failed = this.#listUnreachableMembers()
    const member = failed[counter % failed.length]
    if (member === undefined) return []
    return [{ kind: 'ping-failed-member', node: member.name, to: { ip: member.ip, port: member.port } }]
  }

  /**
   * Returns the failed members that really are unreachable. This excludes members with `isHeld`, which
   * have recovered and only keep the status `failed` because they are flapping.
   */
  #listUnreachableMembers(): SerfMember[] {
    return [...this.#failed.values()].filter(member => member.isHeld !== true)
  }

  #handleMemberUp(known: SerfMember | undefined, reported: Member, nowMs: number): SerfEffect[] {
    const holdMs = known?.status === 'failed' ? this.#damper.computeHoldMs(reported.name, nowMs) : 0
    if (known !== undefined && holdMs > 0)
      return this.#holdFlappingMember(known, reported, holdMs, nowMs)
    const intent = known === undefined ? this.#intents.get(reported.name) : undefined
    const { fields, effects } = toSerfMemberFields(reported)
    const member: SerfMember = {
      ...fields,
      status: intent?.kind === 'leave' ? 'leaving' : 'alive',
      statusLTime: known?.statusLTime ?? intent?.ltime ?? 0,
      goneAtMs: 0,
    }
    this.#store(member)
    return [...effects, createMemberEventEffect('member-join', member)]
  }

  /**
   * Handles memberlist's report that a member is gone. If the member was leaving, it has now left.
   * Otherwise, it has failed.
   */
  #handleMemberDown(known: SerfMember, nowMs: number): SerfEffect[] {
    const wasHeld = this.#heldUntilMs.delete(known.name)
    if (known.status === 'leaving')
      return [
        createMemberEventEffect(
          'member-leave',
          this.#update(known, { status: 'left', goneAtMs: nowMs }),
        ),
      ]
    if (known.status !== 'alive' && !wasHeld) return [] // the member had already failed or left
    this.#damper.recordFailure(known.name, nowMs)
    const flaps = this.#countRecentFlaps(known.name, nowMs)
    const member = this.#update(known, { status: 'failed', goneAtMs: nowMs, flaps })
    if (!wasHeld) return [createMemberEventEffect('member-failed', member)]
    // The member was held: it had recovered, but kept the status `failed` because it is flapping. Its
    // earlier `member-failed` event still applies, so don't emit a second one.
    return [{ kind: 'member-changed', member: this.#update(member, { isHeld: false }) }]
  }

  /** Returns how many times a member has failed recently, or undefined if it failed at most once. */
  #countRecentFlaps(name: string, nowMs: number): number | undefined {
    const flaps = Math.floor(this.#damper.penalty(name, nowMs))
    return flaps > 1 ? flaps : undefined
  }

  /** Keeps a flapping member that has just recovered in the status `failed` for another `holdMs`. */
  #holdFlappingMember(
    known: SerfMember,
    reported: Member,
    holdMs: number,
    nowMs: number,
  ): SerfEffect[] {
    this.#heldUntilMs.set(known.name, nowMs + holdMs)
    const { fields, effects } = toSerfMemberFields(reported)
    const member = this.#update(known, {
      ...fields,
      isHeld: true,
      flaps: this.#countRecentFlaps(known.name, nowMs),
    })
    const sentence = 'a member is flapping; treating it as failed for a while'
    const details = { member: member.name, forMs: Math.round(holdMs), flaps: member.flaps }
    return [...effects, warning(sentence, details), { kind: 'member-changed', member }]
  }

  #updateFields(known: SerfMember, reported: Member): SerfEffect[] {
    const { fields, effects } = toSerfMemberFields(reported)
    const member = this.#update(known, fields)
    if (member.isHeld === true) return [...effects, { kind: 'member-changed', member }]
    return [...effects, createMemberEventEffect('member-update', member)]
  }

  /**
   * Applies a leave message. A member that still responds becomes `leaving`, and a failed member
   * becomes `left`.
   */
  #applyLeave(member: SerfMember): SerfEffect[] {
    const wasHeld = this.#heldUntilMs.delete(member.name)
    if (member.status === 'alive' || wasHeld) {
      const changes = { status: 'leaving', ...(wasHeld && { isHeld: false, goneAtMs: 0 }) } as const
      return [{ kind: 'member-changed', member: this.#update(member, changes) }]
    }
    if (member.status !== 'failed') return []
    return [createMemberEventEffect('member-leave', this.#update(member, { status: 'left' }))]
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
    return createMemberEventEffect('member-reap', member)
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

/**
 * Returns true if the member has left or failed. A member with `isHeld` doesn't count, because it is
 * reachable again and only keeps the status `failed` because it is flapping.
 */
function isGone({ status, isHeld }: SerfMember): boolean {
  return status === 'left' || (status === 'failed' && isHeld !== true)
}

function removeDueNames(times: Map<string, number>, nowMs: number): string[] {
  const names = [...times].flatMap(([name, atMs]) => (atMs <= nowMs ? [name] : []))
  for (const name of names) times.delete(name)
  return names
}

function createMemberEventEffect(kind: MemberEventKind, member: SerfMember): SerfEffect {
  return { kind: 'event', event: { kind, members: [member] } }
}

/**
 * Converts a memberlist member to the corresponding fields of a `SerfMember`. `effects` contains a
 * warning if the member's tags are malformed.
 */
function toSerfMemberFields({ name, addr, ip, port, meta, vsn }: Member) {
  const { tags, isValid } = decodeTags(meta)
  const [protocolMin, protocolMax, protocolCur, delegateMin, delegateMax, delegateCur] = vsn
  const versions = { protocolMin, protocolMax, protocolCur, delegateMin, delegateMax, delegateCur }
  const effects = isValid ? [] : [warning("ignored a member's malformed tags", { member: name })]
  return { fields: { name, addr, ip, port, tags, ...versions }, effects }
}
