/**
 * Decides this load balancer's role for one virtual IP. It does no I/O: it takes the observed facts,
 * and returns what keepalived and the kernel should do.
 *
 * A planned move (switchover) has four steps. Each step is a change in the state that a load balancer
 * reports, so a lost report or a restart of the agent does no harm.
 * 1. The active load balancer begins a `transfer` (`planned-move.ts`).
 * 2. The successor enters the role `taking`, and starts forwarding the packets of unknown connections
 *    to the active load balancer.
 * 3. The successor raises its priority, and keepalived moves the virtual IP.
 * 4. The previously active load balancer drains (`isDraining`) until its last connection closes, for at
 *    most an hour. During that time, it receives the forwarded packets.
 *
 * Packets can only be forwarded to one load balancer, so a move to a third load balancer waits until
 * step 4 has finished.
 *
 * If `failover.hook` is set, `reported-vrrp.ts` takes the place of keepalived, and step 4 lasts until
 * the clients have moved to the successor.
 */
import * as z from 'zod'
import { ActiveBalancers, type ActiveClaim } from './active-balancers.ts'
import { PlannedMove } from './planned-move.ts'
import { HEALTH } from './health.ts'
import {
  ACTIVE,
  computeStandbyPriority,
  FAULT,
  PARTITION_WINNER,
  LISTENING,
  computePriorityAbove,
  computeYieldingPriority,
} from './priority.ts'
import {
  type VipReport,
  compareCandidates,
  isCandidate,
  type Transfer,
  transfer as transferSchema,
  type OtherBalancer,
  type BalancerState,
} from './report.ts'
import {
  MOVE_CAUSES,
  type MoveRefusal,
  type MoveRequest,
  type MoveTarget,
  type VipRole,
} from './status.ts'
import { chooseMoveTarget } from './successor.ts'
import type { ElectionView, WantedVip } from './view.ts'
import { VrrpPeers } from './vrrp-peers.ts'

/** The part of the election's state that is saved for the next agent on this host. */
export const memory = z.object({
  /**
   * True once Muster has confirmed that the virtual IP isn't in use by some unrelated machine. Muster
   * doesn't add or remove the virtual IP before then.
   */
  isVerified: z.boolean(),
  isListening: z.boolean(),
  isDraining: z.boolean(),
  lastActive: z.string().optional(),
  /**
   * The transfer that this load balancer is accepting. It is saved because keepalived can complete the
   * move while no agent is running.
   */
  taking: z.object({ from: z.string(), offer: transferSchema }).optional(),
  /** How this load balancer became active. Undefined while it is not active. */
  active: z
    .object({
      cause: z.enum(MOVE_CAUSES),
      /**
       * This load balancer's health at the time when an operator moved the virtual IP to it. The
       * operator's choice is respected until the health changes.
       */
      chosenAs: z.enum(HEALTH).optional(),
      /**
       * The previously active load balancer. This is cleared once that load balancer reports that it
       * has neither the virtual IP nor open connections.
       */
      former: z.object({ node: z.string(), priority: z.int(), isPlanned: z.boolean() }).optional(),
    })
    .optional(),
})
export type SavedElectionState = z.output<typeof memory>

/**
 * A transfer of the virtual IP that this load balancer is accepting. The transfer was first seen at
 * `sinceMs` and last seen at `seenAtMs`.
 */
interface IncomingTransfer {
  readonly from: string
  readonly transfer: Transfer
  readonly sinceMs: number
  readonly seenAtMs: number
}

const INITIAL_MEMORY: SavedElectionState = { isVerified: false, isListening: true, isDraining: false }
/**
 * The longest time that a move waits for the stick tables to reach the successor. It must be shorter
 * than the transfer's lifetime, because if the transfer expired first, a stopping load balancer would
 * break all its connections.
 */
const LEARNING_MS_MAX = 3_000
/**
 * How long a successor continues its takeover after the transfer has disappeared from the active load
 * balancer's report. The transfer can disappear before the successor sees the virtual IP on its own
 * interface.
 */
const TAKING_LINGER_MS = 1_000
/**
 * The longest expected delay between losing the virtual IP and receiving the successor's report that it
 * is active.
 */
const SUCCESSOR_REPORT_MS_MAX = 3_000
/** The time allowed for a successor to raise its priority, not including VRRP's own takeover time. */
const SUCCESSOR_PRIORITY_MS = 1_000
/**
 * The minimum duration of the drain after losing the virtual IP. During this time, packets that are
 * still in flight can open new connections on the previously active load balancer.
 */
const DRAIN_MS_MIN = 1_000
/**
 * The longest time that a load balancer drains its connections after losing the virtual IP. The next
 * switchover waits for this drain, so without a limit a single WebSocket could block it forever.
 */
const DRAIN_MS_MAX = 3_600_000
/**
 * How long a load balancer keeps counting its connections after it lost the virtual IP. Routers with an
 * outdated ARP cache may still send it new connections during this time.
 */
const COUNT_AFTER_LOSS_MS = 60_000
/**
 * If nobody holds the virtual IP, the load balancers in the role `listening` must not all claim it at
 * once, because they may not receive each other's VRRP packets. They therefore go in the order of their
 * names, and each one waits this much longer than the one before it.
 */
const TURN_MS = 1_500
/**
 * Two load balancers count as having been in conflict if both were active at once for at least this
 * long.
 */
const OVERLAP_MS_MIN = 1_000
/**
 * How long it takes until a load balancer's health shows that it is cut off from the network. A standby
 * that is cut off receives no VRRP packets, and so becomes active by mistake. For this long after an
 * unplanned takeover, it therefore yields if the previously active load balancer reappears.
 */
const PARTITION_DETECTION_MS = 10_000

export class Election {
  readonly ip: string
  readonly active: ActiveBalancers
  readonly memory: SavedElectionState
  readonly #plannedMove = new PlannedMove()
  readonly #peers = new VrrpPeers()
  #activeSinceMs: number
  /**
   * The time at which this load balancer became ready to claim a virtual IP that nobody holds. Before
   * it claims one, it waits for its turn (see `TURN_MS`), and that wait starts no earlier than this
   * time.
   */
  #waitsSinceMs: number
  /**
   * When this load balancer lost the virtual IP. `isExplained` is true if the loss was planned, or has
   * already been checked for a conflict.
   */
  #loss: { readonly atMs: number; isExplained: boolean } | undefined
  #incomingTransfer: IncomingTransfer | undefined
  #isMissingVrrpPackets = false
  /** The input and the output of the last pass. */
  #lastPass: { readonly view: ElectionView; readonly wanted: WantedVip } | undefined

  constructor(ip: string, saved: SavedElectionState | undefined, nowMs: number) {
    this.ip = ip
    this.memory = structuredClone(saved ?? INITIAL_MEMORY)
    this.active = new ActiveBalancers(ip, saved?.lastActive, nowMs)
    this.#activeSinceMs = nowMs
    this.#waitsSinceMs = nowMs
    if (this.memory.isDraining) this.#loss = { atMs: nowMs, isExplained: true }
    this.#incomingTransfer = saved?.taking && {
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
   * Returns true while a stopping load balancer should keep waiting for the virtual IP to move away.
   * Until its time limit expires, it waits in either of these cases:
   * - A move is in progress.
   * - The load balancer is active and has a possible successor.
   */
  isMovingAway(nowMs: number): boolean {
    // Reports can arrive late on a busy host, so count a load balancer as a possible successor as long
    // as the cluster considers it alive.
    const hasSuccessor = this.#lastPass?.view.others.some(
      other => isCandidate({ ...other, isFresh: other.isPresent }) && other.health !== 'leaving',
    )
    const isMoving = this.transfer !== undefined || this.#incomingTransfer !== undefined
    return (
      this.#plannedMove.mayWaitForSuccessor(nowMs) &&
      (isMoving || (this.isActive && hasSuccessor === true))
    )
  }

  /**
   * Returns true while this load balancer is draining its connections after giving up the virtual IP.
   * Returns false once no load balancer has been active for `SUCCESSOR_REPORT_MS_MAX`, because the
   * packets of those connections are then no longer forwarded.
   */
  isFinishingConnections(nowMs: number): boolean {
    return this.memory.isDraining && this.active.vacantMs(nowMs) < SUCCESSOR_REPORT_MS_MAX
  }

  checkMove(request: MoveRequest): MoveTarget | MoveRefusal {
    const { ip, transfer } = this
    if (this.#lastPass === undefined || !this.isActive)
      return { code: 'move-not-active', ip, active: this.active.names }
    const { view } = this.#lastPass
    if (transfer === undefined)
      return chooseMoveTarget(request, { ...view, former: this.#findDrainingPredecessor(view) })
    // A transfer that is in progress cannot be redirected to another load balancer.
    const { to } = transfer
    return (request.to ?? to) === to ? { to } : { code: 'move-running', ip, from: view.self.node, to }
  }

  /**
   * Begins a move that an operator requested. `transfer` becomes undefined again once the move succeeds
   * or fails.
   */
  beginMove(request: MoveRequest, nowMs: number): MoveTarget | MoveRefusal {
    const target = this.checkMove(request)
    if ('code' in target || this.transfer !== undefined || this.#lastPass === undefined) return target
    const { view } = this.#lastPass
    const { to, waitsFor } = target
    if (waitsFor !== undefined)
      return { code: 'move-running', ip: this.ip, from: waitsFor, to: view.self.node }
    this.#plannedMove.beginTransfer({ to, cause: 'operator', isForced: request.isForced }, view, nowMs)
    return target
  }

  decide(view: ElectionView, nowMs: number): WantedVip {
    const { memory } = this
    memory.isVerified ||= isSafeToManageAddress(view)
    this.#peers.learnFromReports(view.others, nowMs)
    this.#plannedMove.updateStopDeadline(view, nowMs)
    this.#syncActiveState(view, nowMs)
    const move = this.active.update(this.#collectActiveClaims(view, nowMs), view.others, nowMs)
    memory.lastActive = this.active.last
    if (memory.active === undefined) this.#updateAsStandby(view, nowMs)
    else this.#updateAsActive(memory.active, view, nowMs)
    memory.taking = this.#incomingTransfer && {
      from: this.#incomingTransfer.from,
      offer: this.#incomingTransfer.transfer,
    }
    const wanted = {
      priority: this.#computePriority(view, nowMs),
      isArmed: !memory.isListening,
      isAnnounced: !(this.isActive && isIsolated(view)),
      peers: this.#chooseUnicastPeers(view),
      forwardTo: this.#findForwardTarget(view),
      needsCount: memory.isDraining || nowMs - (this.#loss?.atMs ?? -Infinity) < COUNT_AFTER_LOSS_MS,
      move,
    }
    this.#lastPass = { view, wanted }
    return wanted
  }

  report(nowMs: number): VipReport {
    const { isDraining, active } = this.memory
    const { view, wanted } = this.#lastPass ?? {}
    const connections = isDraining ? this.#countConnectionsAfterLosingIp(view, 0) : 0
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
      isDeaf: this.#isMissingVrrpPackets,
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
      conflict: this.active.findRecentConflict(nowMs),
    }
  }

  /** Updates the role if keepalived has added or removed the virtual IP. */
  #syncActiveState(view: ElectionView, nowMs: number): void {
    const { memory } = this
    const isActive = memory.isVerified && view.hasAddress && view.vrrp !== undefined
    if (isActive === this.isActive) return
    if (isActive) return this.#becomeActive(view, nowMs)
    memory.active = undefined
    memory.isDraining = canDrain(view.self)
    this.#loss = { atMs: nowMs, isExplained: this.transfer !== undefined }
    this.#plannedMove.endTransfer()
  }

  #becomeActive({ self, others }: ElectionView, nowMs: number): void {
    const taking = this.#incomingTransfer
    const former = others.find(({ node }) => node === (taking?.from ?? this.active.last))
    const cause = taking?.transfer.cause ?? (this.active.last === undefined ? 'start' : 'failover')
    this.memory.active = {
      cause,
      chosenAs: cause === 'operator' ? self.health : undefined,
      former: former && { node: former.node, priority: former.priority, isPlanned: !!taking },
    }
    this.memory.isDraining = false
    this.#activeSinceMs = nowMs
    this.#isMissingVrrpPackets = false
    this.#loss = undefined
    this.#incomingTransfer = undefined
  }

  #collectActiveClaims(
    { self, others, gossipClaims, vrrp }: ElectionView,
    nowMs: number,
  ): ActiveClaim[] {
    const toClaim = ({ node, active, heardAtMs, offer: transfer }: OtherBalancer) =>
      active === undefined
        ? []
        : { node, sinceMs: heardAtMs - active.forMs, cause: active.cause, heardAtMs, transfer }
    const fresh = others.filter(({ isFresh }) => isFresh).flatMap(toClaim)
    if (this.memory.active !== undefined) {
      const own = {
        cause: this.memory.active.cause,
        sinceMs: this.#activeSinceMs,
        transfer: this.transfer,
      }
      // A malicious member could use gossip to falsely claim that another load balancer is active, so
      // make each gossiped claim look older than this load balancer's own. Gossip can then reveal that
      // two load balancers are active, but can't make the other one look more recently activated.
      const gossiped = gossipClaims.map(claim => ({ ...own, ...claim, sinceMs: own.sinceMs - 1 }))
      return [...fresh, { ...own, node: self.node, heardAtMs: nowMs }, ...gossiped]
    }
    if (fresh.length > 0) return fresh
    // If keepalived is in the BACKUP state, it is receiving VRRP packets. The last active load balancer
    // is then still working, even if its agent is gone.
    const isHeard = vrrp?.state === 'BACKUP'
    return others
      .filter(({ node, isPresent }) => node === this.active.last && (isPresent || isHeard))
      .flatMap(toClaim)
  }

  #updateAsActive(
    active: NonNullable<SavedElectionState['active']>,
    view: ElectionView,
    nowMs: number,
  ): void {
    const { self, others } = view
    const former = others.find(({ node }) => node === active.former?.node)
    if (former?.role !== 'active' && former?.isDraining !== true) active.former = undefined
    if (self.health !== active.chosenAs) active.chosenAs = undefined
    // VRRP would normally resolve a conflict, so a lasting conflict means that VRRP packets are being
    // lost. The agents then resolve it as VRRP would: the higher priority wins.
    const ownPriority = this.#lastPass?.wanted.priority ?? ACTIVE
    const wins = ({ node, priority, isFresh }: OtherBalancer) =>
      isFresh &&
      this.active.names.includes(node) &&
      (priority > ownPriority || (priority === ownPriority && node < self.node))
    if (this.active.names.length > 1 && others.some(wins)) this.memory.isListening = true
    this.#plannedMove.decide(
      view,
      this.#findDrainingPredecessor(view),
      active.chosenAs !== undefined,
      nowMs,
    )
  }

  #updateAsStandby(view: ElectionView, nowMs: number): void {
    const active = view.others.find(({ isFresh, role }) => isFresh && role === 'active')
    this.#trackIncomingTransfer(view, nowMs)
    this.#updateDrainState(view, active, nowMs)
    this.#detectActiveOverlap(view, active, nowMs)
    this.#updateListeningState(view, active, nowMs)
  }

  #trackIncomingTransfer({ self, others, isLeaving }: ElectionView, nowMs: number): void {
    const { node: from, offer: transfer } =
      others.find(other => other.isFresh && other.offer?.to === self.node) ?? {}
    if (from !== undefined && transfer !== undefined && this.memory.isVerified && !isLeaving)
      this.#incomingTransfer = {
        from,
        transfer,
        sinceMs: this.#incomingTransfer?.sinceMs ?? nowMs,
        seenAtMs: nowMs,
      }
    if (nowMs - (this.#incomingTransfer?.seenAtMs ?? nowMs) > TAKING_LINGER_MS)
      this.#incomingTransfer = undefined
  }

  #updateDrainState(view: ElectionView, active: OtherBalancer | undefined, nowMs: number): void {
    const isOver = nowMs - (this.#loss?.atMs ?? nowMs) >= DRAIN_MS_MAX
    const open =
      canDrain(view.self) && !isOver ? this.#countConnectionsAfterLosingIp(view, DRAIN_MS_MIN) : 0
    // The connections that remain on this host only work while the active load balancer forwards their
    // packets here. If it forwards packets to a different host, those connections are already broken,
    // so there is nothing left to drain.
    const getsPackets = (active?.forwardsTo ?? view.self.node) === view.self.node
    if (open !== undefined) this.memory.isDraining = open > 0 && getsPackets
  }

  /**
   * Returns the number of open connections. Returns undefined if the latest count is too old: it must
   * have been taken `afterMs` or more after this load balancer lost the virtual IP.
   */
  #countConnectionsAfterLosingIp(view: ElectionView | undefined, afterMs: number): number | undefined {
    const fromMs = (this.#loss?.atMs ?? Infinity) + afterMs
    return view?.counted !== undefined && view.counted.atMs >= fromMs ? view.counted.open : undefined
  }

  /**
   * Records a conflict if another load balancer was already active before this one lost the virtual IP.
   * After a freeze or a network partition, the overlap only becomes visible in a later report.
   */
  #detectActiveOverlap({ self }: ElectionView, other: OtherBalancer | undefined, nowMs: number): void {
    const loss = this.#loss
    if (loss?.isExplained !== false || other?.active === undefined || other.heardAtMs < loss.atMs)
      return
    loss.isExplained = true
    const overlapMs = loss.atMs - Math.max(this.#activeSinceMs, other.heardAtMs - other.active.forMs)
    if (overlapMs >= OVERLAP_MS_MIN) this.active.recordConflict([self.node, other.node], nowMs)
  }

  /**
   * Detects whether VRRP packets fail to arrive. Also leaves the role `listening` in any of these
   * cases:
   * - This load balancer receives VRRP packets from the active load balancer.
   * - No load balancer holds the virtual IP.
   * - This load balancer may take over the virtual IP in a planned move.
   */
  #updateListeningState(view: ElectionView, active: OtherBalancer | undefined, nowMs: number): void {
    const { memory } = this
    const { self, others, vrrp } = view
    // After this much time, keepalived would have become the master if it were receiving no VRRP
    // packets.
    const hasSettled = vrrp !== undefined && nowMs - vrrp.sinceMs >= 4 * view.failover.interval + 300
    const hearsActive = hasSettled && vrrp.state === 'BACKUP' && !vrrp.isArmed
    if (view.isStarting || !memory.isVerified) this.#waitsSinceMs = nowMs
    const turn = others.filter(({ isFresh, node }) => isFresh && node < self.node).length
    const hasStandby = others.some(({ isFresh, role }) => isFresh && role === 'standby')
    const waitedMs = Math.min(this.active.vacantMs(nowMs), nowMs - this.#waitsSinceMs)
    const isVacant = waitedMs > TURN_MS * (turn + (hasStandby ? 1 : 0))
    if (memory.isVerified && (hearsActive || isVacant || this.#mayTakeOver(view)))
      memory.isListening = false
    const isUnheard = hasSettled && vrrp.state === 'MASTER' && nowMs - vrrp.sinceMs >= 2_000
    this.#isMissingVrrpPackets = memory.isListening && active !== undefined && isUnheard
  }

  /**
   * Returns true if this load balancer may raise its priority to take over the virtual IP in a
   * transfer. It must have set up packet forwarding (step 2 at the top of this file), and must not be
   * waiting for stick tables.
   */
  #mayTakeOver({ forwarding, learningFrom }: ElectionView): boolean {
    const taking = this.#incomingTransfer
    if (taking === undefined || forwarding?.to !== taking.from) return false
    if (learningFrom.includes(taking.from) && taking.seenAtMs - taking.sinceMs < LEARNING_MS_MAX)
      return false
    return forwarding.works || taking.transfer.isForced
  }

  #computePriority(view: ElectionView, nowMs: number): number {
    const { isVerified, isListening } = this.memory
    if (!isVerified || !view.hasSource || view.self.health === 'down') return FAULT
    if (isListening || view.vrrp?.isArmed !== true) return LISTENING
    return this.isActive
      ? this.#computeActivePriority(view, nowMs)
      : this.#computeStandbyPriority(view, nowMs)
  }

  #computeActivePriority(view: ElectionView, nowMs: number): number {
    const { self, others, isStarting, failover, routedSinceMs } = view
    if (view.hasLastWord) return PARTITION_WINNER
    const isOutOfReach = !isStarting && !others.some(({ isFresh }) => isFresh)
    if (isOutOfReach && (self.health === 'alone' || self.health === 'unresponsive'))
      return computeYieldingPriority(self.health)
    const former = this.memory.active?.former
    const isRival = others.some(({ node, role }) => node === former?.node && role === 'active')
    if (former === undefined || !isRival) return ACTIVE
    // The previously active load balancer is reporting again, and is still active. If this load
    // balancer took over in a failover, it may itself have been cut off from the network, while the
    // other one kept serving all the traffic. If that is possible, choose a lower priority so that the
    // other one wins.
    const mayBeCutOff =
      failover.hook === null
        ? nowMs - this.#activeSinceMs < PARTITION_DETECTION_MS || self.livePools === 0
        : routedSinceMs === undefined
    return !former.isPlanned && mayBeCutOff ? ACTIVE - 1 : computePriorityAbove(former.priority)
  }

  #computeStandbyPriority(view: ElectionView, nowMs: number): number {
    const { self, others, failover } = view
    const active = others.filter(({ isFresh, role }) => isFresh && role === 'active')
    const priorities = active.map(({ priority }) => priority)
    if (this.#mayTakeOver(view)) return computePriorityAbove(Math.max(0, ...priorities))
    // Keep the priority low just after losing the virtual IP, for example because HAProxy was down. If
    // HAProxy recovers quickly, this load balancer's standby priority could be higher than that of the
    // successor, which may not have raised its priority yet. keepalived would then ignore the
    // successor's VRRP packets.
    const lostMs = nowMs - (this.#loss?.atMs ?? -Infinity)
    if (lostMs < SUCCESSOR_PRIORITY_MS + 4 * failover.interval) return LISTENING + 1
    const position = others.filter(
      other => isCandidate(other) && compareCandidates(other, self) < 0,
    ).length
    const belowActive = priorities.map(priority => Math.max(LISTENING, priority - 1))
    return Math.min(computeStandbyPriority(self, position), ...belowActive)
  }

  #role(): VipRole {
    if (this.isActive) return 'active'
    const { view, wanted } = this.#lastPass ?? {}
    if (view?.vrrp === undefined || view.vrrp.state === 'FAULT' || wanted?.priority === FAULT)
      return 'fault'
    if (this.#incomingTransfer !== undefined) return 'taking'
    return this.memory.isListening ? 'listening' : 'standby'
  }

  /**
   * Returns the addresses to which keepalived sends VRRP packets, and from which it accepts them.
   * Normally, these are all other load balancers.
   *
   * In the role `listening`, this load balancer is waiting for packets from the active load balancer.
   * It therefore leaves out other listening load balancers, whose packets would be mistaken for those
   * of the active one. It includes the possible successors, so that a move isn't mistaken for a
   * failure.
   */
  #chooseUnicastPeers({ others }: ElectionView): string[] {
    const isActive = ({ node }: OtherBalancer) => this.active.names.includes(node)
    if (!this.memory.isListening || !others.some(isActive)) return this.#peers.listSourceIps()
    return others
      .filter(other => isActive(other) || (isCandidate(other) && other.role !== 'listening'))
      .flatMap(({ source }) => source ?? [])
      .sort()
  }

  #findForwardTarget({ others }: ElectionView): OtherBalancer | undefined {
    const reachable = others.filter(({ isPresent, source }) => isPresent && source !== undefined)
    if (!this.isActive) return reachable.find(({ node }) => node === this.#incomingTransfer?.from)
    const former = this.memory.active?.former
    // After a failover, forward packets to the previously active load balancer only if it is known to
    // be alive. If it is dead, its clients must get a reset instead.
    const isAliveFormer = ({ node, heardAtMs }: OtherBalancer) =>
      node === former?.node && (former.isPlanned || heardAtMs > this.#activeSinceMs)
    return reachable.find(isAliveFormer) ?? reachable.find(({ isDraining }) => isDraining)
  }

  /**
   * Returns the name of the previously active load balancer, as long as this load balancer is
   * forwarding packets to it. A move to a third load balancer would break the forwarded connections.
   */
  #findDrainingPredecessor(view: ElectionView): string | undefined {
    const node = this.#findForwardTarget(view)?.node
    const { forwarding } = view
    return forwarding?.to === node && forwarding?.works === false ? undefined : node
  }
}

/**
 * Returns true if Muster may assume that no machine outside the cluster uses the virtual IP. Either of
 * these is enough:
 * - Another load balancer is active for the virtual IP.
 * - Nothing responded to the ARP probe.
 */
function isSafeToManageAddress({
  hasAddress,
  others,
  isUnanswered,
  isStarting,
}: ElectionView): boolean {
  if (hasAddress) return false
  const isActiveElsewhere = others.some(({ isFresh, role }) => isFresh && role === 'active')
  // Ignore probes during startup, because their result would be outdated by the time this load balancer
  // may take over the virtual IP.
  return isActiveElsewhere || (isUnanswered && !isStarting)
}

/**
 * Returns true if this load balancer can reach neither a server nor another load balancer. It must then
 * stop sending gratuitous ARP for the virtual IP, which could draw clients away from a load balancer
 * that works. It keeps the virtual IP, though, because it may be the only load balancer left.
 */
function isIsolated({ self, others, isStarting }: ElectionView): boolean {
  const areAllSilent = others.length > 0 && !others.some(({ isFresh }) => isFresh)
  return !isStarting && self.livePools === 0 && areAllSilent
}

/**
 * Returns true if a load balancer can drain its connections after a move. It needs the virtual IP on
 * `lo`, because the move would otherwise break the connections, and it needs `ss` to count the
 * connections.
 */
function canDrain({ obstacle }: BalancerState): boolean {
  return obstacle !== 'arp-settings' && obstacle !== 'no-ss'
}
