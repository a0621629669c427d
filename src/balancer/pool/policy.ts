import { toMemberName } from './names.ts'
import type { Outlier } from './outliers.ts'
import type { Reason } from './reason.ts'
import { type Decision, isLastResort, isServing, type Server, type TargetState } from './server.ts'

/**
 * The facts that a decision depends on, apart from the server itself. Times are clock readings in
 * milliseconds.
 */
export interface DecisionContext {
  readonly nowMs: number
  /** When this agent first joined the cluster, or undefined if it hasn't yet. */
  readonly joinedAtMs: number | undefined
  readonly drainTimeoutMs: number
  /** True if the pool's `allow_servers` doesn't include the server's address. */
  readonly isRefused?: boolean
  /**
   * True if this agent also probes new `plain` servers, whose members run HashiCorp's Serf instead of
   * Muster.
   */
  readonly probesPlain: boolean
  /** The name of another live member that now uses the server's address and port, if there is one. */
  readonly newOwner: string | undefined
  /** The number of other servers in the pool that are in rotation. */
  readonly othersServing: number
  /** The number of servers in the pool that are in rotation and aren't `unlisted`. */
  readonly stayingServing: number
  /** The number of servers in the pool that are in rotation and currently announced by a provider. */
  readonly announcedServing: number
  /** The number of servers in the pool that are in rotation and are neither outdated nor draining. */
  readonly currentServing: number
  /**
   * The name of one of the pool's server lists, such as a file, that hasn't been read yet. Undefined if
   * all have been read.
   */
  readonly unreadList: string | undefined
  /**
   * True if the server should stay out of rotation because another program may have taken over its
   * address. This is the case if all of the following apply:
   * - Its server list can't be read.
   * - It was down at some point while the list couldn't be read.
   * - The pool has enough other servers.
   */
  readonly isAddressUncertain?: boolean
  /** True if the member has another server in the pool that will soon be in rotation. */
  readonly hasSuccessor: boolean
  /** True if this agent has ever seen the server's member in the cluster. */
  readonly wasMemberKnown: boolean
  /**
   * At startup, this agent may find servers already in HAProxy. This is the time at which members had
   * announced half of those servers again. Undefined until then.
   */
  readonly halfClaimedAtMs: number | undefined
  /** When the server's ejection ends, if it was ejected for going down too often. */
  readonly ejectedUntilMs: number | undefined
  /** The verdict of outlier detection, if the server hangs or returns errors. */
  readonly outlier?: Outlier | undefined
  /** The file and line at which the user's template lists the server with `disabled`. */
  readonly disabledAt?: string | undefined
}

/** How long a server is kept after no member announces it anymore. */
const GRACE_PERIOD_MS = 60_000
/**
 * The longest time that the cluster takes to mark a member as failed after its host dies. It usually
 * takes 4 to 10 s.
 */
export const FAILURE_DETECTION_MS = 30_000
/**
 * When a member changes its port, how long its old server is kept while the new server gets ready.
 * Getting ready usually takes 1 s.
 */
const PORT_CHANGE_MS = 5_000
/**
 * How long a newly listed server may fail its probes before this counts as a fault. Nomad and DNS list
 * a server before it is listening.
 */
const STARTUP_GRACE_MS = 30_000
const DRAIN_POLL_MS = 100
const UNLISTED_POLL_MS = 250

/**
 * The number of failed probes after which a server is taken out of rotation, if its member has failed
 * and it has no health check.
 */
export const FAILED_PROBES_MAX = 2 // The same as the default of `check.fall`.

/**
 * Decides which state a server should be in. The initial decision follows from the state of its member
 * or server list. Three things can override that decision: `disabled` in the user's template, an
 * ejection as an outlier, and the rule that an outdated or backup server gets traffic only as a last
 * resort.
 *
 * A server that its pool doesn't allow is removed immediately, even if it is the last one.
 */
export function decide(server: Readonly<Server>, context: DecisionContext): Decision {
  if (context.isRefused === true) return remove({ code: 'not-allowed' })
  const decision = decideByLiveness(server, context)
  const { disabledAt: place } = context
  if (place !== undefined && decision.isRemoved !== true)
    return { ...decision, ...keep('maint', { code: 'disabled', place }) }
  const ejection = decideEjection(decision, context)
  if (ejection !== undefined) return { ...decision, ...ejection }
  const isKeptOut = isLastResort(server.wanted) && context.currentServing > 0
  return isKeptOut && decision.targetState === 'ready'
    ? {
        ...decision,
        ...keep('drain', { code: server.wanted.isBackup === true ? 'backup' : 'outdated' }),
      }
    : decision
}

/**
 * Returns true if a pool has enough other servers to keep its uncertain servers out of rotation.
 *
 * A server is uncertain if it was down while its server list couldn't be read, because another program
 * may have taken over its address in that time. Most such servers have merely restarted, so they are
 * only kept out if:
 * - at least two servers remain, because requests would be lost if the only remaining server stopped,
 * - and at least half of the pool remains, because fewer servers might be overloaded.
 */
export function canSpareUncertainServers(unbrokenServing = 0, poolSize = 0): boolean {
  return unbrokenServing >= Math.max(2, poolSize / 2)
}

/**
 * Overrides the decision for a server that outlier detection has ejected. Returns undefined if no
 * override applies.
 * - At first the server is only drained, so that it keeps its sticky sessions in case it recovers
 *   quickly.
 * - Once the fault is confirmed, the server is put into maintenance and loses its sticky sessions. This
 *   also applies to a server that its member is draining.
 */
function decideEjection(decision: Decision, { outlier, othersServing }: DecisionContext) {
  if (outlier?.isEjected !== true || othersServing === 0) return undefined
  const { targetState } = decision
  const reason = { code: 'ejected', cause: outlier.cause } as const
  if (targetState !== 'ready' && targetState !== 'drain') return undefined
  if (outlier.isConfirmed) return keep('maint', reason)
  return targetState === 'ready' ? keep('drain', reason) : undefined
}

function decideByLiveness(server: Readonly<Server>, context: DecisionContext): Decision {
  const { liveness } = server
  const isGone = server.wanted.agent === 'gone'
  if (liveness === 'alive' && !isGone) return decideAlive(server, context)
  if (liveness === 'unlisted') return decideUnlisted(server, context)
  const list = server.wanted.source?.list
  if (liveness === 'failed' && list !== undefined) return decideMissingFromList(server, context, list)
  if (context.newOwner !== undefined) return remove({ code: 'replaced', by: context.newOwner })
  if (liveness === 'withdrawn') return decideWithdrawn(server, context)
  const isLast = isServing(server) && context.othersServing === 0
  if (liveness === 'reaped' && !isLast) return remove({ code: 'reaped' })
  if (liveness === 'left') return drainAndRemove(server, context, 'left')
  if (isGone) return markDead({ code: 'container-gone' })
  return liveness === 'failed' ? decideFailed(server, context) : decideUnclaimed(server, context)
}

function decideAlive(server: Readonly<Server>, context: DecisionContext): Decision {
  const { wanted, isProven } = server
  const { ejectedUntilMs, nowMs } = context
  if (wanted.state === 'draining') return keep('drain', wanted.drain ?? { code: 'draining' })
  const list = wanted.source?.list
  if (list !== undefined && context.isAddressUncertain === true)
    return keep('maint', { code: 'list-unknown-down', list })
  if (waitsForProbe(server, context)) {
    const startedMs = server.livenessSinceMs + STARTUP_GRACE_MS
    if (list === undefined || context.stayingServing === 0 || nowMs >= startedMs)
      return keep('entering', { code: 'unproven' })
    return { ...keep('entering', { code: 'list-new', list }), recheckAtMs: startedMs }
  }
  if (ejectedUntilMs !== undefined && context.othersServing > 0) {
    // Drain the server instead of removing it, so that it keeps its sticky sessions and HAProxy doesn't
    // need a reload.
    const reason = { code: 'ejected-flapping', forMs: ejectedUntilMs - nowMs } as const
    return { ...keep('drain', reason), recheckAtMs: ejectedUntilMs }
  }
  if (list !== undefined) return keep('ready', { code: 'listed', list })
  if (wanted.state === 'ready') return keep('ready', { code: 'announced' })
  return keep('ready', { code: isProven ? 'alive' : 'unchecked' })
}

function waitsForProbe(
  { wanted, isProven }: Readonly<Server>,
  { probesPlain }: DecisionContext,
): boolean {
  return !isProven && (wanted.state !== 'plain' || probesPlain)
}

/**
 * Decides the state of a server whose member is alive but no longer announces it. Usually the server is
 * removed immediately.
 *
 * The exception is a member that changes its port, because it withdraws the old server before the new
 * one is ready. If no other server is in rotation, the old server is kept for up to `PORT_CHANGE_MS`
 * until the new one is ready.
 */
function decideWithdrawn(server: Readonly<Server>, context: DecisionContext): Decision {
  const dueMs = server.livenessSinceMs + PORT_CHANGE_MS
  const isOnlyOneServing = isServing(server) && context.othersServing === 0
  if (!isOnlyOneServing || !context.hasSuccessor || context.nowMs >= dueMs)
    return remove({ code: 'withdrawn' })
  return { ...keep('ready', { code: 'moving' }), recheckAtMs: dueMs }
}

/**
 * Decides the state of a server that no provider lists anymore. A list can replace all of its servers
 * at once, and a pool can switch providers, so old servers are kept until a new server is in rotation
 * or `GRACE_PERIOD_MS` has passed. The grace period doesn't expire as long as one of the pool's lists
 * hasn't been read.
 */
function decideUnlisted(server: Readonly<Server>, context: DecisionContext): Decision {
  const { nowMs, stayingServing, unreadList } = context
  if (server.observed === undefined) return remove({ code: 'unlisted', requests: undefined })
  const isLeaving = server.drainingSinceMs !== undefined || server.wanted.state === 'draining'
  const isDue = unreadList === undefined && nowMs >= server.livenessSinceMs + GRACE_PERIOD_MS
  if (isLeaving || isDue || stayingServing > 0 || !isServing(server))
    return drainAndRemove(server, context, 'unlisted')
  return { ...keep('ready', { code: 'unlisted-waits' }), recheckAtMs: nowMs + UNLISTED_POLL_MS }
}

/**
 * Decides the state of a server that disappeared from its list, possibly by mistake, since a registry
 * can lose its data or its connection to a node. The server stays in rotation as long as it works. Once
 * it has been down, it stays out of rotation, because another program may have taken over its address.
 */
function decideMissingFromList(
  server: Readonly<Server>,
  context: DecisionContext,
  list: string,
): Decision {
  const { wanted, decision, isProven, downSinceMs, failedProbes } = server
  const isSilent = failedProbes >= FAILED_PROBES_MAX
  if (decision.isDead === true || isSilent || (isProven && downSinceMs !== undefined))
    return markDead({ code: 'list-lost-down', list })
  if (wanted.state === 'draining') return keep('drain', wanted.drain ?? { code: 'draining' })
  if (waitsForProbe(server, context)) return keep('entering', { code: 'unproven' })
  return keep('ready', { code: 'list-lost', list })
}

/**
 * Decides the state of a server whose member has failed. The server stays in rotation as long as it
 * works, because only the network between the agents may have failed. Once it has been down, however,
 * an untrusted host could be responding at its address. The server then stays out of rotation until its
 * member's agent is back, even if it is the last server (docs/decisions/0021).
 */
function decideFailed(server: Readonly<Server>, context: DecisionContext): Decision {
  const { wanted, decision, uncheckedAddress, lastDownMs = Number.NEGATIVE_INFINITY } = server
  const isUnproven = waitsForProbe(server, context)
  const isSilent =
    server.failedProbes >= FAILED_PROBES_MAX && !isUnproven && uncheckedAddress !== undefined
  // The checks below keep the server out of rotation in case another host has taken over its address.
  // Skip them if the member's agent responds to this load balancer's ping, because that shows that the
  // address still belongs to the member.
  if (wanted.agent !== 'answers') {
    if (decision.isDead === true) return decision
    if (lastDownMs > server.livenessSinceMs - FAILURE_DETECTION_MS)
      return markDead({ code: 'failed-down', member: toMemberName(wanted) })
    if (isSilent) return markDead({ code: 'failed-silent' })
    if (isUnproven && wanted.state !== 'draining') return markDead({ code: 'failed-unproven' })
  }
  if (wanted.state === 'draining') return keep('drain', { code: 'failed-draining' })
  if (isUnproven) return keep('entering', { code: 'unproven' })
  if (isSilent) return keep('maint', { code: 'failed-silent' })
  // Keep the server in rotation. HAProxy's health checks will take it out if it stops working.
  return keep('ready', { code: uncheckedAddress === undefined ? 'failed' : 'failed-answers' })
}

function markDead(reason: Reason): Decision {
  return { ...keep('maint', reason), isDead: true }
}

/**
 * Decides the state of a server that exists in HAProxy but that no member announces.
 * - The server is kept until this agent has joined the cluster and read the pool's lists.
 * - It is also kept while fewer than half of HAProxy's servers are announced, because there may be a
 *   network partition.
 * - Otherwise it is drained and removed after `GRACE_PERIOD_MS`, unless it is the last server in
 *   rotation.
 * - A server that has been down gets no grace period, because another program may have taken over its
 *   address.
 */
function decideUnclaimed(server: Readonly<Server>, context: DecisionContext): Decision {
  const { nowMs, joinedAtMs, wasMemberKnown, halfClaimedAtMs, othersServing, unreadList } = context
  if (server.drainingSinceMs !== undefined) return drainAndRemove(server, context, 'unclaimed-leaves')
  // A server that was already drained when this agent started has `isProven` set to false, so it stays
  // drained.
  const state = server.isProven ? 'ready' : 'drain'
  if (unreadList !== undefined) return keep(state, { code: 'unclaimed-unread', list: unreadList })
  const { downSinceMs, lastDownMs = Number.NEGATIVE_INFINITY, livenessSinceMs } = server
  const wasDown = downSinceMs !== undefined || lastDownMs >= livenessSinceMs
  // If the server was down, remove it, but not before this agent has joined the cluster or has an
  // announced server in rotation. Until then, all servers may look down just because this host's own
  // network is down, and removing them would empty the pool.
  if (wasDown && (joinedAtMs !== undefined || context.announcedServing > 0))
    return drainAndRemove(server, context, 'unclaimed-leaves')
  if (joinedAtMs === undefined) return keep(state, { code: 'unclaimed-unjoined' })
  const sinceMs = wasMemberKnown ? livenessSinceMs : halfClaimedAtMs
  if (sinceMs === undefined) return keep(state, { code: 'unclaimed-unknown' })
  const dueMs = Math.max(joinedAtMs, sinceMs) + GRACE_PERIOD_MS
  if (nowMs < dueMs)
    return { ...keep(state, { code: 'unclaimed', forMs: dueMs - nowMs }), recheckAtMs: dueMs }
  if (othersServing === 0 && state === 'ready') return keep(state, { code: 'unclaimed-last' })
  return drainAndRemove(server, context, 'unclaimed-leaves')
}

function drainAndRemove(
  server: Readonly<Server>,
  { nowMs, drainTimeoutMs }: DecisionContext,
  code: 'left' | 'unclaimed-leaves' | 'unlisted',
): Decision {
  const deadlineMs = (server.drainingSinceMs ?? nowMs) + drainTimeoutMs
  const requests = server.observed?.sessions
  const reason = { code, requests }
  if (requests === 0) return remove(reason)
  if (nowMs >= deadlineMs) return remove({ ...reason, lateMs: drainTimeoutMs })
  const recheckAtMs = Math.min(deadlineMs, nowMs + DRAIN_POLL_MS)
  return { ...keep('drain', reason), isLeaving: true, recheckAtMs }
}

function remove(reason: Reason): Decision {
  return { targetState: 'maint', reason, isRemoved: true }
}

function keep(targetState: TargetState, reason: Reason): Decision {
  return { targetState, reason }
}
