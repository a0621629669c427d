/**
 * Decides this balancer's role for one shared address. Pure: facts go in, and what keepalived and the
 * kernel should do comes out.
 *
 * A planned move has four steps. Each is a change in a report, so a lost report or a new agent does no harm.
 * 1. The active balancer begins a `transfer` (`planned-move.ts`).
 * 2. The successor is `taking`: it begins to forward packets of unknown connections to the active balancer.
 * 3. The successor raises its priority, and keepalived moves the address.
 * 4. The former active balancer `isDraining` until its last connection ends, for at most an hour. Until then,
 * it receives the forwarded packets.
 *
 * Packets are forwarded to one balancer only. So a move to a third balancer waits for the end of step 4.
 *
 * With `failover.hook`, `reported-vrrp.ts` stands for keepalived, and step 4 lasts until the visitors have moved.
 */
import * as z from 'zod'
import { ActiveBalancers, type Claim } from './active-balancers.ts'
import { PlannedMove } from './planned-move.ts'
import { HEALTH } from './health.ts'
import {
  ACTIVE,
  backupPriority,
  FAULT,
  LAST_WORD,
  LISTENING,
  priorityAbove,
  yieldingPriority,
} from './priority.ts'
import {
  type VipReport,
  bestFirst,
  isCandidate,
  type Transfer,
  transfer as transferSchema,
  type Other,
  type Standing,
} from './report.ts'
import {
  MOVE_CAUSES,
  type MoveRefusal,
  type MoveRequest,
  type MoveTarget,
  type VipRole,
} from './status.ts'
import { targetOf } from './successor.ts'
import type { ElectionView, WantedVip } from './view.ts'
import { VrrpPeers } from './vrrp-peers.ts'

/** The part of the state that the next agent on this host needs. */
export const memory = z.object({
  /**
   * True once it is certain that no machine outside the balancers uses the address. Only then does
   * Muster add or remove the address.
   */
  isVerified: z.boolean(),
  isListening: z.boolean(),
  isDraining: z.boolean(),
  lastActive: z.string().optional(),
  /**
   * The transfer that this balancer is accepting. It is saved, because keepalived can complete the move
   * while no agent runs.
   */
  taking: z.object({ from: z.string(), offer: transferSchema }).optional(),
  /** Details of how this balancer became active. Undefined while it is not active. */
  active: z
    .object({
      cause: z.enum(MOVE_CAUSES),
      /**
       * This balancer's health at the time when an operator moved the address here. The operator's
       * choice holds until the health changes.
       */
      chosenAs: z.enum(HEALTH).optional(),
      /**
       * The previous active balancer. It is cleared when that balancer reports that it has neither the
       * address nor connections.
       */
      former: z.object({ node: z.string(), priority: z.int(), isPlanned: z.boolean() }).optional(),
    })
    .optional(),
})
export type Memory = z.output<typeof memory>

/**
 * A transfer of the address that this balancer is accepting. It was first seen at `sinceMs`, and last seen
 * at `seenAtMs`.
 */
interface Taking {
  readonly from: string
  readonly transfer: Transfer
  readonly sinceMs: number
  readonly seenAtMs: number
}

const NEW: Memory = { isVerified: false, isListening: true, isDraining: false }
/**
 * The longest time that a move waits for the stick tables to reach the successor. The wait must end
 * before the transfer expires. Otherwise a balancer that stops would break all its connections.
 */
const LEARNING_MS_MAX = 3_000
/**
 * A successor continues the takeover this long after the transfer has disappeared. The transfer can disappear
 * before the successor sees the address on its interface.
 */
const TAKING_LINGER_MS = 1_000
/**
 * The longest expected delay from the loss of the address until the successor reports that it is active.
 */
const SUCCESSOR_REPORT_MS_MAX = 3_000
/** The time that a successor gets to raise its priority. VRRP's own takeover time is added to it. */
const SUCCESSOR_PRIORITY_MS = 1_000
/**
 * The shortest drain after the loss of the address. During this time, packets that are still in flight
 * can open new connections on the former active balancer.
 */
const DRAIN_MS_MIN = 1_000
/** The longest drain. Otherwise one WebSocket could hold up the next move for ever. */
const DRAIN_MS_MAX = 3_600_000
/**
 * A balancer keeps counting its connections this long after it has lost the address. Routers with an
 * outdated ARP cache can still send new connections to this balancer.
 */
const COUNT_MS = 60_000
/**
 * The length of one turn. Balancers in the role `listening` take turns to claim a vacant address,
 * because they may not hear each other.
 */
const TURN_MS = 1_500
/** Two balancers were in conflict if both were active for this time. */
const OVERLAP_MS_MIN = 1_000
/**
 * The time until a balancer's health shows that it is cut off from the network. A backup that is cut off
 * hears no VRRP, and becomes active by mistake. So for this time, a balancer that has taken over without
 * a planned move gives way if the former active balancer returns.
 */
const CUT_NOTICED_MS = 10_000

export class Election {
  readonly ip: string
  readonly active: ActiveBalancers
  readonly memory: Memory
  readonly #plannedMove = new PlannedMove()
  readonly #peers = new VrrpPeers()
  #activeSinceMs: number
  /** The time at which this balancer began to wait for its turn to take a vacant address. */
  #waitsSinceMs: number
  /**
   * The time at which this balancer lost the address. `isExplained` is true if the loss was planned, or
   * has already been checked for a conflict.
   */
  #loss: { readonly atMs: number; isExplained: boolean } | undefined
  #taking: Taking | undefined
  #isDeaf = false
  /** The input and the output of the last pass. */
  #last: { readonly view: ElectionView; readonly wanted: WantedVip } | undefined

  constructor(ip: string, saved: Memory | undefined, nowMs: number) {
    this.ip = ip
    this.memory = structuredClone(saved ?? NEW)
    this.active = new ActiveBalancers(ip, saved?.lastActive, nowMs)
    this.#activeSinceMs = nowMs
    this.#waitsSinceMs = nowMs
    if (this.memory.isDraining) this.#loss = { atMs: nowMs, isExplained: true }
    this.#taking = saved?.taking && {
      from: saved.taking.from,
      transfer: saved.taking.offer,
      sinceMs: nowMs,
      seenAtMs: nowMs,
    }
  }

  get isActive(): boolean {
    return this.memory.active !== undefined
  }

  get transfer(): Transfer | undefined {
    return this.#plannedMove.transfer
  }

  /**
   * True while a stopping balancer should still wait for its move. Until its time is up, it waits in
   * two cases:
   * - A move is in progress.
   * - The balancer is active, and has a possible successor.
   */
  isMovingAway(nowMs: number): boolean {
    // On a busy host, reports come late. So a balancer counts while the cluster says that it lives.
    const hasSuccessor = this.#last?.view.others.some(
      other => isCandidate({ ...other, isFresh: other.isPresent }) && other.health !== 'leaving',
    )
    const isMoving = this.transfer !== undefined || this.#taking !== undefined
    return (
      this.#plannedMove.hasTimeLeft(nowMs) && (isMoving || (this.isActive && hasSuccessor === true))
    )
  }

  /**
   * True while this balancer drains its connections after it has given up the address. False once no
   * balancer has been active for `SUCCESSOR_REPORT_MS_MAX`, because then nobody forwards their packets.
   */
  isFinishing(nowMs: number): boolean {
    return this.memory.isDraining && this.active.vacantMs(nowMs) < SUCCESSOR_REPORT_MS_MAX
  }

  checkMove(request: MoveRequest): MoveTarget | MoveRefusal {
    const { ip, transfer } = this
    if (this.#last === undefined || !this.isActive)
      return { code: 'move-not-active', ip, active: this.active.names }
    const { view } = this.#last
    if (transfer === undefined)
      return targetOf(request, { ...view, former: this.#drainingFormer(view) })
    // An open transfer cannot be turned to another balancer.
    const { to } = transfer
    return (request.to ?? to) === to ? { to } : { code: 'move-running', ip, from: view.self.node, to }
  }

  /**
   * Begins a move that an operator has requested. When the move succeeds or fails, `transfer` becomes
   * undefined again.
   */
  beginMove(request: MoveRequest, nowMs: number): MoveTarget | MoveRefusal {
    const target = this.checkMove(request)
    if ('code' in target || this.transfer !== undefined || this.#last === undefined) return target
    const { view } = this.#last
    const { to, waitsFor } = target
    if (waitsFor !== undefined)
      return { code: 'move-running', ip: this.ip, from: waitsFor, to: view.self.node }
    this.#plannedMove.beginTransfer({ to, cause: 'operator', isForced: request.isForced }, view, nowMs)
    return target
  }

  decide(view: ElectionView, nowMs: number): WantedVip {
    const { memory } = this
    memory.isVerified ||= isOurs(view)
    this.#peers.learn(view.others, nowMs)
    this.#plannedMove.followStop(view, nowMs)
    this.#followAddress(view, nowMs)
    const move = this.active.look(this.#claims(view, nowMs), view.others, nowMs)
    memory.lastActive = this.active.last
    if (memory.active === undefined) this.#standBy(view, nowMs)
    else this.#stayActive(memory.active, view, nowMs)
    memory.taking = this.#taking && { from: this.#taking.from, offer: this.#taking.transfer }
    const wanted = {
      priority: this.#priorityOf(view, nowMs),
      isArmed: !memory.isListening,
      isAnnounced: !(this.isActive && isCutOff(view)),
      peers: this.#peersOf(view),
      forwardTo: this.#forwardTargetOf(view),
      needsCount: memory.isDraining || nowMs - (this.#loss?.atMs ?? -Infinity) < COUNT_MS,
      move,
    }
    this.#last = { view, wanted }
    return wanted
  }

  report(nowMs: number): VipReport {
    const { isDraining, active } = this.memory
    const { view, wanted } = this.#last ?? {}
    const connections = isDraining ? this.#countAfterLoss(view, 0) : 0
    const oldestSinceMs = connections ? view?.oldestSinceMs : undefined
    const routedForMs =
      view?.routedSinceMs === undefined ? undefined : Math.round(nowMs - view.routedSinceMs)
    return {
      ip: this.ip,
      source: view?.source,
      peers: this.#peers.report(nowMs),
      role: this.#role(),
      priority: wanted?.priority ?? FAULT,
      isRemoved: view?.isRemoved ?? false,
      isDeaf: this.#isDeaf,
      isDraining,
      connections,
      oldestMs: oldestSinceMs === undefined ? undefined : Math.round(nowMs - oldestSinceMs),
      active: active && {
        forMs: Math.round(nowMs - this.#activeSinceMs),
        cause: active.cause,
        routedForMs,
      },
      offer: this.transfer,
      forwardsTo: wanted?.forwardTo?.node,
      conflict: this.active.conflict(nowMs),
    }
  }

  /** Notices that keepalived has added or removed the address. */
  #followAddress(view: ElectionView, nowMs: number): void {
    const { memory } = this
    const isActive = memory.isVerified && view.hasAddress && view.vrrp !== undefined
    if (isActive === this.isActive) return
    if (isActive) return this.#becomeActive(view, nowMs)
    memory.active = undefined
    memory.isDraining = canDrain(view.self)
    this.#loss = { atMs: nowMs, isExplained: this.transfer !== undefined }
    this.#plannedMove.end()
  }

  #becomeActive({ self, others }: ElectionView, nowMs: number): void {
    const taking = this.#taking
    const former = others.find(({ node }) => node === (taking?.from ?? this.active.last))
    const cause = taking?.transfer.cause ?? (this.active.last === undefined ? 'start' : 'failover')
    this.memory.active = {
      cause,
      chosenAs: cause === 'operator' ? self.health : undefined,
      former: former && { node: former.node, priority: former.priority, isPlanned: !!taking },
    }
    this.memory.isDraining = false
    this.#activeSinceMs = nowMs
    this.#isDeaf = false
    this.#loss = undefined
    this.#taking = undefined
  }

  #claims({ self, others, gossipClaims, vrrp }: ElectionView, nowMs: number): Claim[] {
    const claimOf = ({ node, active, heardAtMs, offer: transfer }: Other) =>
      active === undefined
        ? []
        : { node, sinceMs: heardAtMs - active.forMs, cause: active.cause, heardAtMs, transfer }
    const fresh = others.filter(({ isFresh }) => isFresh).flatMap(claimOf)
    if (this.memory.active !== undefined) {
      const own = {
        cause: this.memory.active.cause,
        sinceMs: this.#activeSinceMs,
        transfer: this.transfer,
      }
      // Any member can forge gossip. So such a claim is never the youngest, and can only show a conflict.
      const gossiped = gossipClaims.map(claim => ({ ...own, ...claim, sinceMs: own.sinceMs - 1 }))
      return [...fresh, { ...own, node: self.node, heardAtMs: nowMs }, ...gossiped]
    }
    if (fresh.length > 0) return fresh
    // A backup hears VRRP. So the last active balancer still works, even if its agent is gone.
    const isHeard = vrrp?.state === 'BACKUP'
    return others
      .filter(({ node, isPresent }) => node === this.active.last && (isPresent || isHeard))
      .flatMap(claimOf)
  }

  #stayActive(active: NonNullable<Memory['active']>, view: ElectionView, nowMs: number): void {
    const { self, others } = view
    const former = others.find(({ node }) => node === active.former?.node)
    if (former?.role !== 'active' && former?.isDraining !== true) active.former = undefined
    if (self.health !== active.chosenAs) active.chosenAs = undefined
    // VRRP would have ended a conflict, so its packets are lost. The agents do what VRRP would do.
    const own = this.#last?.wanted.priority ?? ACTIVE
    const wins = ({ node, priority, isFresh }: Other) =>
      isFresh &&
      this.active.names.includes(node) &&
      (priority > own || (priority === own && node < self.node))
    if (this.active.names.length > 1 && others.some(wins)) this.memory.isListening = true
    this.#plannedMove.decide(view, this.#drainingFormer(view), active.chosenAs !== undefined, nowMs)
  }

  #standBy(view: ElectionView, nowMs: number): void {
    const active = view.others.find(({ isFresh, role }) => isFresh && role === 'active')
    this.#followTransfer(view, nowMs)
    this.#followDrain(view, active, nowMs)
    this.#lookForOverlap(view, active, nowMs)
    this.#listen(view, active, nowMs)
  }

  #followTransfer({ self, others, isLeaving }: ElectionView, nowMs: number): void {
    const { node: from, offer: transfer } =
      others.find(other => other.isFresh && other.offer?.to === self.node) ?? {}
    if (from !== undefined && transfer !== undefined && this.memory.isVerified && !isLeaving)
      this.#taking = { from, transfer, sinceMs: this.#taking?.sinceMs ?? nowMs, seenAtMs: nowMs }
    if (nowMs - (this.#taking?.seenAtMs ?? nowMs) > TAKING_LINGER_MS) this.#taking = undefined
  }

  #followDrain(view: ElectionView, active: Other | undefined, nowMs: number): void {
    const isOver = nowMs - (this.#loss?.atMs ?? nowMs) >= DRAIN_MS_MAX
    const open = canDrain(view.self) && !isOver ? this.#countAfterLoss(view, DRAIN_MS_MIN) : 0
    // When another balancer gets the forwarded packets, the connections here are broken.
    const getsPackets = (active?.forwardsTo ?? view.self.node) === view.self.node
    if (open !== undefined) this.memory.isDraining = open > 0 && getsPackets
  }

  /**
   * Returns the number of open connections. Undefined unless they were counted at least `afterMs` after
   * this balancer lost the address.
   */
  #countAfterLoss(view: ElectionView | undefined, afterMs: number): number | undefined {
    const fromMs = (this.#loss?.atMs ?? Infinity) + afterMs
    return view?.counted !== undefined && view.counted.atMs >= fromMs ? view.counted.open : undefined
  }

  /**
   * Records a conflict if another balancer was already active before this balancer lost the address.
   * After a freeze or a network partition, only a later report reveals this overlap.
   */
  #lookForOverlap({ self }: ElectionView, other: Other | undefined, nowMs: number): void {
    const loss = this.#loss
    if (loss?.isExplained !== false || other?.active === undefined || other.heardAtMs < loss.atMs)
      return
    loss.isExplained = true
    const overlapMs = loss.atMs - Math.max(this.#activeSinceMs, other.heardAtMs - other.active.forMs)
    if (overlapMs >= OVERLAP_MS_MIN) this.active.noteConflict([self.node, other.node], nowMs)
  }

  /**
   * Detects that VRRP packets do not arrive. Also ends the role `listening` in any of these cases:
   * - This balancer hears the active balancer by VRRP.
   * - The address is vacant.
   * - This balancer may take the address in a planned move.
   */
  #listen(view: ElectionView, active: Other | undefined, nowMs: number): void {
    const { memory } = this
    const { self, others, vrrp } = view
    // Without packets, keepalived would have become the master by now.
    const hasSettled = vrrp !== undefined && nowMs - vrrp.sinceMs >= 4 * view.failover.interval + 300
    const hearsActive = hasSettled && vrrp.state === 'BACKUP' && !vrrp.isArmed
    if (view.isStarting || !memory.isVerified) this.#waitsSinceMs = nowMs
    const turn = others.filter(({ isFresh, node }) => isFresh && node < self.node).length
    const hasBackup = others.some(({ isFresh, role }) => isFresh && role === 'standby')
    const waitedMs = Math.min(this.active.vacantMs(nowMs), nowMs - this.#waitsSinceMs)
    const isVacant = waitedMs > TURN_MS * (turn + (hasBackup ? 1 : 0))
    if (memory.isVerified && (hearsActive || isVacant || this.#mayTake(view)))
      memory.isListening = false
    const isUnheard = hasSettled && vrrp.state === 'MASTER' && nowMs - vrrp.sinceMs >= 2_000
    this.#isDeaf = memory.isListening && active !== undefined && isUnheard
  }

  /**
   * True if this balancer may raise its priority to take the address in a transfer. It must have set up packet
   * forwarding (step 2 at the top of this file), and must no longer wait for stick tables.
   */
  #mayTake({ forwarding, learningFrom }: ElectionView): boolean {
    const taking = this.#taking
    if (taking === undefined || forwarding?.to !== taking.from) return false
    if (learningFrom.includes(taking.from) && taking.seenAtMs - taking.sinceMs < LEARNING_MS_MAX)
      return false
    return forwarding.works || taking.transfer.isForced
  }

  #priorityOf(view: ElectionView, nowMs: number): number {
    const { isVerified, isListening } = this.memory
    if (!isVerified || !view.hasSource || view.self.health === 'down') return FAULT
    if (isListening || view.vrrp?.isArmed !== true) return LISTENING
    return this.isActive ? this.#activePriority(view, nowMs) : this.#backupPriority(view, nowMs)
  }

  #activePriority(view: ElectionView, nowMs: number): number {
    const { self, others, isStarting, failover, routedSinceMs } = view
    if (view.hasLastWord) return LAST_WORD
    const isOutOfReach = !isStarting && !others.some(({ isFresh }) => isFresh)
    if (isOutOfReach && (self.health === 'alone' || self.health === 'unresponsive'))
      return yieldingPriority(self.health)
    const former = this.memory.active?.former
    const isRival = others.some(({ node, role }) => node === former?.node && role === 'active')
    if (former === undefined || !isRival) return ACTIVE
    // A silent rival may have kept all visitors. It wins if it returns while this balancer may be the one that is cut off.
    const mayBeCutOff =
      failover.hook === null
        ? nowMs - this.#activeSinceMs < CUT_NOTICED_MS || self.livePools === 0
        : routedSinceMs === undefined
    return !former.isPlanned && mayBeCutOff ? ACTIVE - 1 : priorityAbove(former.priority)
  }

  #backupPriority(view: ElectionView, nowMs: number): number {
    const { self, others, failover } = view
    const active = others.filter(({ isFresh, role }) => isFresh && role === 'active')
    const priorities = active.map(({ priority }) => priority)
    if (this.#mayTake(view)) return priorityAbove(Math.max(0, ...priorities))
    // HAProxy can be back before the successor has raised its priority. This balancer would ignore its packets.
    const lostMs = nowMs - (this.#loss?.atMs ?? -Infinity)
    if (lostMs < SUCCESSOR_PRIORITY_MS + 4 * failover.interval) return LISTENING + 1
    const position = others.filter(other => isCandidate(other) && bestFirst(other, self) < 0).length
    const belowActive = priorities.map(priority => Math.max(LISTENING, priority - 1))
    return Math.min(backupPriority(self, position), ...belowActive)
  }

  #role(): VipRole {
    if (this.isActive) return 'active'
    const { view, wanted } = this.#last ?? {}
    if (view?.vrrp === undefined || view.vrrp.state === 'FAULT' || wanted?.priority === FAULT)
      return 'fault'
    if (this.#taking !== undefined) return 'taking'
    return this.memory.isListening ? 'listening' : 'standby'
  }

  /**
   * Returns keepalived's unicast peers. In the role `listening`, the peers are the active balancer and
   * its possible successors, so that a move does not look like silence. Other listening balancers are
   * left out, because their packets would be mistaken for the active balancer's.
   */
  #peersOf({ others }: ElectionView): string[] {
    const isActive = ({ node }: Other) => this.active.names.includes(node)
    if (!this.memory.isListening || !others.some(isActive)) return this.#peers.sources()
    return others
      .filter(other => isActive(other) || (isCandidate(other) && other.role !== 'listening'))
      .flatMap(({ source }) => source ?? [])
      .sort()
  }

  #forwardTargetOf({ others }: ElectionView): Other | undefined {
    const reachable = others.filter(({ isPresent, source }) => isPresent && source !== undefined)
    if (!this.isActive) return reachable.find(({ node }) => node === this.#taking?.from)
    const former = this.memory.active?.former
    // Packets for a dead balancer must get a reset. So after a failover, the former one must be known to live.
    const isAliveFormer = ({ node, heardAtMs }: Other) =>
      node === former?.node && (former.isPlanned || heardAtMs > this.#activeSinceMs)
    return reachable.find(isAliveFormer) ?? reachable.find(({ isDraining }) => isDraining)
  }

  /**
   * Returns the former active balancer, while this balancer forwards packets to it. A move to a third
   * balancer would break its connections.
   */
  #drainingFormer(view: ElectionView): string | undefined {
    const node = this.#forwardTargetOf(view)?.node
    const { forwarding } = view
    return forwarding?.to === node && forwarding?.works === false ? undefined : node
  }
}

/**
 * True if Muster may assume that no foreign machine uses the address. One of these facts is enough:
 * - Another balancer is active for the address.
 * - Nobody answers the ARP probe.
 */
function isOurs({ hasAddress, others, isUnanswered, isStarting }: ElectionView): boolean {
  if (hasAddress) return false
  const isActiveElsewhere = others.some(({ isFresh, role }) => isFresh && role === 'active')
  // An early probe would be outdated by the time that this balancer may take the address.
  return isActiveElsewhere || (isUnanswered && !isStarting)
}

/**
 * True if this balancer reaches no server and no other balancer. Visitors may reach one that can serve, so
 * this one must not call them away. It keeps the address, because it may also be the last one.
 */
function isCutOff({ self, others, isStarting }: ElectionView): boolean {
  const areAllSilent = others.length > 0 && !others.some(({ isFresh }) => isFresh)
  return !isStarting && self.livePools === 0 && areAllSilent
}

/**
 * True if a balancer can drain its connections after a move. The balancer needs the address on `lo`,
 * because otherwise the move ends the connections. It also needs the program `ss` to count them.
 */
function canDrain({ obstacle }: Standing): boolean {
  return obstacle !== 'arp-settings' && obstacle !== 'no-ss'
}
