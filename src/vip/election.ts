/**
 * This balancer's part in one address. Pure: facts go in, and what keepalived and the kernel should do comes out.
 *
 * A planned move has four steps. Each is a change in a report, so a lost report or a new agent does no harm.
 * 1. The holder makes an `offer`.
 * 2. The other balancer is `taking`: it begins to pass packets of unknown connections on to the holder.
 * 3. It raises its priority, and keepalived moves the address.
 * 4. The old holder `isDraining` until its last connection ends. So long, its packets are passed on.
 *
 * After several moves, the former holders form a chain: each passes packets on to the one with the next lower `term`.
 */
import * as z from 'zod'
import { type Claim, Holders } from './holders.ts'
import { type Offer, offerOf } from './offers.ts'
import {
  backupPriority,
  FAULT,
  HOLDING,
  LISTENING,
  priorityAbove,
  yieldingPriority,
} from './priority.ts'
import {
  type AddressReport,
  bestFirst,
  compareUsefulness,
  FORGET_AFTER_MS,
  isCandidate,
  OTHERS_MAX,
  type Other,
  type Standing,
} from './report.ts'
import { MOVE_CAUSES, type Move, type MoveCause, type Role, USEFULNESS } from './status.ts'

export type VrrpState = 'MASTER' | 'BACKUP' | 'FAULT'

/** The facts about one address. Times are those of the clock. */
export interface View {
  readonly self: Standing
  readonly others: readonly Other[]
  /** This agent has just started, and may not have heard of all balancers. */
  readonly isStarting: boolean
  /** The balancer stops in a moment, with or without a good successor. */
  readonly isUrgent: boolean
  /** The balancers whose stick tables are still on their way to this one. */
  readonly learningFrom: readonly string[]
  readonly isRemoved: boolean
  readonly intervalMs: number
  /** Undefined while keepalived does not run this address's instance. `isArmed`: the instance has the address. */
  readonly vrrp:
    | { readonly state: VrrpState | undefined; readonly sinceMs: number; readonly isArmed: boolean }
    | undefined
  /** The address is on an interface besides `lo`. */
  readonly hasAddress: boolean
  /** The interface has a cable, and this host's own address. */
  readonly hasSource: boolean
  /** No machine answers for the address, or nobody can tell. */
  readonly isFree: boolean
  /** The last attempt to pass packets on to a balancer. */
  readonly forwarding: { readonly to: string; readonly works: boolean } | undefined
  /** The last count of connections to the address. `recent` includes those that have just ended. */
  readonly counted:
    | { readonly open: number; readonly recent: number; readonly atMs: number }
    | undefined
}

export interface Wanted {
  readonly priority: number
  /** keepalived may put the address on the interface. */
  readonly isArmed: boolean
  /** The addresses of the balancers in VRRP. */
  readonly peers: readonly string[]
  /** The balancer that gets the packets of unknown connections. */
  readonly forwardTo: Other | undefined
  readonly needsCount: boolean
  readonly move: Move | undefined
}

/** The part of the state that the next agent on this host needs. */
export const memory = z.object({
  /** The address is known to be the balancers' own. Only then Muster adds or removes it. */
  isVerified: z.boolean(),
  isListening: z.boolean(),
  term: z.int().min(0),
  isDraining: z.boolean(),
  /** Set on the holder. `usefulness` is the one with which it took over. */
  hold: z.object({ cause: z.enum(MOVE_CAUSES), usefulness: z.enum(USEFULNESS) }).optional(),
  /** The former holder, until it says that it has given up. */
  rival: z.object({ node: z.string(), priority: z.int(), isPlanned: z.boolean() }).optional(),
})
export type Memory = z.output<typeof memory>

/** An offer to this balancer. It was seen first at `sinceMs`, and last at `seenAtMs`. */
interface Taking {
  readonly from: string
  readonly offer: Offer
  readonly sinceMs: number
  readonly seenAtMs: number
}

const NEW: Memory = { isVerified: false, isListening: true, term: 0, isDraining: false }
/** The time for the steps 2 and 3, besides VRRP's own. */
const OFFER_MS = 5_000
/** A move waits this long for the holder's stick tables. An offer that ends could break all connections. */
const LEARNING_MS_MAX = 3_000
/** A balancer that has not taken an offer gets no automatic one for this time. */
const OFFER_PAUSE_MS = 10_000
/** The holder's report can say that it has given up before the new holder has seen the address. */
const TAKING_LINGER_MS = 1_000
/** The old holder can lose the address before the new holder's report says that it has it. */
const NEW_HOLDER_MS_MAX = 3_000
/** The time for a successor to raise its priority, besides VRRP's own. */
const SUCCESSOR_MS = 1_000
/** Packets that are on their way to the old holder can still open connections. */
const DRAIN_MS_MIN = 1_000
/** Some routers keep the old holder in their ARP cache, and bring it new connections. */
const COUNT_MS = 60_000
/** Listeners take a vacant address one after the other, because they may not hear each other. */
const TURN_MS = 1_500
const OVERLAP_MS_MIN = 1_000

export class Election {
  readonly ip: string
  readonly holders: Holders
  readonly memory: Memory
  #heldSinceMs: number
  /** When this balancer began to wait for its turn to take a vacant address. */
  #waitsSinceMs: number
  /** When this balancer gave up the address. */
  #loss: { readonly atMs: number; isExplained: boolean } | undefined
  /** Visitors have come since this balancer took over. */
  #isVisited = false
  #offer: (Offer & { readonly untilMs: number }) | undefined
  /** Maps the balancers that have not taken an offer to the end of their pause. */
  readonly #pausedUntilMs = new Map<string, number>()
  #taking: Taking | undefined
  /** Maps the sources of the balancers to the time at which one of them was last heard. */
  #peers = new Map<string, number>()
  #priority = FAULT
  #role: Role = 'fault'
  #isDeaf = false

  constructor(ip: string, saved: Memory | undefined, nowMs: number) {
    this.ip = ip
    this.holders = new Holders(ip, nowMs)
    this.memory = { ...(saved ?? NEW) }
    this.#heldSinceMs = nowMs
    this.#waitsSinceMs = nowMs
    if (this.memory.isDraining) this.#loss = { atMs: nowMs, isExplained: true }
  }

  get isHolder(): boolean {
    return this.memory.hold !== undefined
  }

  get offer(): Offer | undefined {
    return this.#offer
  }

  /** True while this former holder has connections, and a holder may pass their packets on. */
  isFinishing(nowMs: number): boolean {
    return this.memory.isDraining && this.holders.vacantMs(nowMs) < NEW_HOLDER_MS_MAX
  }

  /** Begins a planned move. It ends with a new holder, or without one when `offer` is undefined again. */
  makeOffer(offer: Offer, intervalMs: number, nowMs: number): void {
    this.#offer = { ...offer, untilMs: nowMs + OFFER_MS + 4 * intervalMs }
  }

  /** Returns the balancers that may get an automatic offer. */
  withoutPaused(others: readonly Other[], nowMs: number): Other[] {
    for (const [node, untilMs] of this.#pausedUntilMs)
      if (untilMs <= nowMs) this.#pausedUntilMs.delete(node)
    return others.filter(({ node }) => !this.#pausedUntilMs.has(node))
  }

  decide(view: View, nowMs: number): Wanted {
    const { memory } = this
    const isHeldElsewhere = view.others.some(({ isFresh, role }) => isFresh && role === 'holder')
    memory.isVerified ||= !view.hasAddress && (isHeldElsewhere || view.isFree)
    this.#learnPeers(view.others, nowMs)
    this.#followAddress(view, nowMs)
    const move = this.holders.look(this.#claims(view, nowMs), view.others, nowMs)
    if (this.isHolder) this.#hold(view, nowMs)
    else this.#standBy(view, nowMs)
    this.#priority = this.#priorityOf(view, nowMs)
    this.#role = this.#roleOf(view)
    const isLossRecent = nowMs - (this.#loss?.atMs ?? -Infinity) < COUNT_MS
    return {
      priority: this.#priority,
      isArmed: !memory.isListening,
      peers: this.#peersOf(view),
      forwardTo: this.#forwardTargetOf(view),
      needsCount: this.isHolder ? this.#isUnproven() : memory.isDraining || isLossRecent,
      move,
    }
  }

  report(nowMs: number): Omit<AddressReport, 'source' | 'isRemoved' | 'connections' | 'oldestMs'> {
    const { term, isDraining, hold } = this.memory
    const offer = this.#offer
    return {
      ip: this.ip,
      peers: [...this.#peers]
        .sort(([a], [b]) => (a < b ? -1 : 1))
        .map(([source, atMs]) => ({ source, silentMs: Math.max(0, Math.ceil(nowMs - atMs)) })),
      role: this.#role,
      term,
      priority: this.#priority,
      isDeaf: this.#isDeaf,
      isDraining,
      held: hold && { forMs: Math.round(nowMs - this.#heldSinceMs), cause: hold.cause },
      offer: offer && { to: offer.to, cause: offer.cause, isForced: offer.isForced },
      conflict: this.holders.conflict(nowMs),
    }
  }

  /** Notices that keepalived has added or removed the address. */
  #followAddress(view: View, nowMs: number): void {
    const { memory } = this
    const holds = memory.isVerified && view.hasAddress && view.vrrp !== undefined
    if (holds === this.isHolder) return
    if (holds) return this.#beginToHold(view, nowMs)
    memory.hold = undefined
    memory.rival = undefined
    memory.isDraining = canDrain(view.self)
    this.#loss = { atMs: nowMs, isExplained: this.#offer !== undefined }
    this.#offer = undefined
  }

  #beginToHold({ self, others }: View, nowMs: number): void {
    const { memory } = this
    const taking = this.#taking
    const [former] = others
      .filter(({ node, role }) => role === 'holder' && (taking === undefined || node === taking.from))
      .sort((a, b) => b.term - a.term)
    const unplanned: MoveCause = this.holders.hasSeenOne ? 'failover' : 'start'
    memory.hold = { cause: taking?.offer.cause ?? unplanned, usefulness: self.usefulness }
    memory.rival = former && { node: former.node, priority: former.priority, isPlanned: !!taking }
    memory.term = Math.max(memory.term, ...others.map(({ term }) => term)) + 1
    memory.isDraining = false
    this.#heldSinceMs = nowMs
    this.#isVisited = false
    this.#isDeaf = false
    this.#loss = undefined
    this.#taking = undefined
  }

  #claims({ self, others, vrrp }: View, nowMs: number): Claim[] {
    const { hold, term } = this.memory
    // A backup hears a holder. So that holder works, even if its agent is gone.
    const isHeard = vrrp?.state === 'BACKUP'
    const lastTerm = Math.max(term, ...others.map(other => other.term))
    const isCredible = (other: Other) =>
      other.isFresh || (other.term === lastTerm && (other.isPresent || isHeard))
    const claims: Claim[] = others.flatMap(other =>
      other.held !== undefined && isCredible(other) ? { ...other, ...other.held } : [],
    )
    const own = hold && {
      node: self.node,
      term,
      cause: hold.cause,
      heardAtMs: nowMs,
      offer: this.#offer,
    }
    return own === undefined ? claims : [...claims, own]
  }

  #hold(view: View, nowMs: number): void {
    const { memory } = this
    const { self, others, counted } = view
    const rival = others.find(({ node }) => node === memory.rival?.node)
    if (rival?.role !== 'holder') memory.rival = undefined
    this.#isVisited ||= counted !== undefined && counted.atMs > this.#heldSinceMs && counted.recent > 0
    // After two holders, the one with the higher term may have given up.
    for (const { role, term } of others)
      if (role !== 'holder' && term >= memory.term) memory.term = term + 1
    // VRRP would have ended this, so its packets are lost. The ring does what VRRP would do.
    const winsAgainstThis = ({ node, priority }: Other) =>
      this.holders.names.includes(node) &&
      (priority > this.#priority || (priority === this.#priority && node < self.node))
    if (this.holders.names.length > 1 && others.some(winsAgainstThis)) memory.isListening = true
    if (this.#offer !== undefined && nowMs >= this.#offer.untilMs) {
      this.#pausedUntilMs.set(this.#offer.to, nowMs + OFFER_PAUSE_MS)
      this.#offer = undefined
    }
    const offer = this.#offer === undefined ? this.#ownOffer(view, nowMs) : undefined
    if (offer !== undefined) this.makeOffer(offer, view.intervalMs, nowMs)
  }

  #ownOffer(view: View, nowMs: number): Offer | undefined {
    const { hold } = this.memory
    const self = view.isRemoved ? ({ ...view.self, usefulness: 'leaving' } as const) : view.self
    // An operator may choose a less useful balancer. That holds until the balancer gets worse.
    const isChosen =
      hold?.cause === 'operator' && compareUsefulness(self.usefulness, hold.usefulness) <= 0
    if (self.usefulness !== 'leaving' && (isChosen || view.isStarting)) return undefined
    return offerOf(self, this.withoutPaused(view.others, nowMs), view.isUrgent || view.isRemoved)
  }

  #standBy(view: View, nowMs: number): void {
    const { memory } = this
    const { self, others, vrrp } = view
    const holder = others.find(({ isFresh, role }) => isFresh && role === 'holder')
    const sinceMs = this.#taking?.sinceMs ?? nowMs
    if (holder?.offer?.to === self.node && memory.isVerified && !view.isRemoved)
      this.#taking = { from: holder.node, offer: holder.offer, sinceMs, seenAtMs: nowMs }
    if (nowMs - (this.#taking?.seenAtMs ?? nowMs) > TAKING_LINGER_MS) this.#taking = undefined
    this.#followDrain(view, holder, nowMs)
    // Without packets, keepalived would have become the master by now.
    const hasSettled = vrrp !== undefined && nowMs - vrrp.sinceMs >= 4 * view.intervalMs + 300
    const hearsHolder = hasSettled && vrrp.state === 'BACKUP' && !vrrp.isArmed
    if (view.isStarting || !memory.isVerified) this.#waitsSinceMs = nowMs
    const turn = others.filter(({ isFresh, node }) => isFresh && node < self.node).length
    const isAboutToTake = others.some(({ isFresh, role }) => isFresh && role === 'backup')
    const waitedMs = Math.min(this.holders.vacantMs(nowMs), nowMs - this.#waitsSinceMs)
    const isVacant = waitedMs > TURN_MS * (turn + (isAboutToTake ? 1 : 0))
    if (memory.isVerified && (hearsHolder || isVacant || this.#mayTake(view)))
      memory.isListening = false
    const isUnheard = hasSettled && vrrp.state === 'MASTER' && nowMs - vrrp.sinceMs >= 2_000
    this.#isDeaf = memory.isListening && holder !== undefined && isUnheard
  }

  #followDrain({ self, counted }: View, holder: Other | undefined, nowMs: number): void {
    const loss = this.#loss
    if (loss === undefined) return
    const isCounted = counted !== undefined && counted.atMs >= loss.atMs + DRAIN_MS_MIN
    if (isCounted || !canDrain(self)) this.memory.isDraining = canDrain(self) && counted?.open !== 0
    if (loss.isExplained || holder?.held === undefined || holder.heardAtMs < loss.atMs) return
    loss.isExplained = true
    // A frozen host learns only afterwards that another one has held the address, too.
    const overlapMs = loss.atMs - Math.max(this.#heldSinceMs, holder.heardAtMs - holder.held.forMs)
    if (overlapMs >= OVERLAP_MS_MIN) this.holders.noteConflict([self.node, holder.node], nowMs)
  }

  /** True when step 2 is done. */
  #mayTake({ forwarding, learningFrom }: View): boolean {
    const taking = this.#taking
    if (taking === undefined || forwarding?.to !== taking.from) return false
    if (learningFrom.includes(taking.from) && taking.seenAtMs - taking.sinceMs < LEARNING_MS_MAX)
      return false
    return forwarding.works || taking.offer.isForced
  }

  /** True while this balancer may have taken over only because its own cable is cut. */
  #isUnproven(): boolean {
    return this.memory.rival?.isPlanned === false && !this.#isVisited
  }

  #priorityOf(view: View, nowMs: number): number {
    const { self, others, vrrp } = view
    const { isVerified, isListening, rival } = this.memory
    if (!isVerified || !view.hasSource || self.usefulness === 'down') return FAULT
    if (isListening || vrrp?.isArmed !== true) return LISTENING
    const holders = others.filter(({ isFresh, role }) => isFresh && role === 'holder')
    if (!this.isHolder) {
      if (this.#mayTake(view))
        return priorityAbove(Math.max(0, ...holders.map(other => other.priority)))
      // HAProxy can be back before the successor has raised its priority. This balancer would ignore its packets.
      const lostMs = nowMs - (this.#loss?.atMs ?? -Infinity)
      if (lostMs < SUCCESSOR_MS + 4 * view.intervalMs) return LISTENING + 1
      const belowHolders = holders.map(({ priority }) => Math.max(LISTENING, priority - 1))
      return Math.min(backupPriority(self, positionOf(view)), ...belowHolders)
    }
    const isOutOfReach = !view.isStarting && !others.some(({ isFresh }) => isFresh)
    if (isOutOfReach && ['alone', 'unresponsive'].includes(self.usefulness))
      return yieldingPriority(self.usefulness)
    if (rival === undefined) return HOLDING
    // When a silent holder returns, the address stays with the balancer that has the visitors.
    return this.#isUnproven() ? HOLDING - 1 : priorityAbove(rival.priority)
  }

  #roleOf({ vrrp }: View): Role {
    if (this.isHolder) return 'holder'
    if (vrrp === undefined || vrrp.state === 'FAULT' || this.#priority === FAULT) return 'fault'
    if (this.#taking !== undefined) return 'taking'
    return this.memory.isListening ? 'listening' : 'backup'
  }

  /** A listener must hear the holder itself, not another listener. */
  #peersOf({ others }: View): string[] {
    const holders = others.filter(({ node }) => this.holders.names.includes(node))
    const isChoosy = this.memory.isListening && holders.length > 0
    return (isChoosy ? holders.flatMap(({ source }) => source ?? []) : [...this.#peers.keys()]).sort()
  }

  /** After a boot, only the others can tell of a balancer whose agent is gone. */
  #learnPeers(others: readonly Other[], nowMs: number): void {
    const heard = others.flatMap(({ source, peers, heardAtMs }) => [
      ...(source === undefined ? [] : [[source, heardAtMs] as const]),
      ...peers.map(peer => [peer.source, heardAtMs - peer.silentMs] as const),
    ])
    const oldestFirst = [...this.#peers, ...heard].sort(([, a], [, b]) => a - b)
    const recent = [...new Map(oldestFirst)].filter(([, atMs]) => nowMs - atMs < FORGET_AFTER_MS)
    this.#peers = new Map(recent.sort(([, a], [, b]) => b - a).slice(0, OTHERS_MAX + 1))
  }

  #forwardTargetOf({ others }: View): Other | undefined {
    const { term, rival } = this.memory
    const reachable = others.filter(({ isPresent, source }) => isPresent && source !== undefined)
    if (this.#taking !== undefined) return reachable.find(({ node }) => node === this.#taking?.from)
    // Packets for a dead holder must get a reset. So a former holder must be known to live.
    const isAliveRival = (other: Other) =>
      other.node === rival?.node && (rival.isPlanned || other.heardAtMs > this.#heldSinceMs)
    return reachable
      .filter(other => other.term < term && (other.isDraining || isAliveRival(other)))
      .sort((a, b) => b.term - a.term)[0]
  }
}

/** Returns the number of balancers that should take over before this one. */
function positionOf({ self, others }: View): number {
  return others.filter(other => isCandidate(other) && bestFirst(other, self) < 0).length
}

/** Without the address on `lo`, the connections end with the move. Without `ss`, nobody can count them. */
function canDrain({ obstacle }: Standing): boolean {
  return obstacle !== 'arp-settings' && obstacle !== 'no-ss'
}
