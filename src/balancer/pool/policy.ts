import { memberOf } from './names.ts'
import type { Outlier } from './outliers.ts'
import type { Reason } from './reason.ts'
import { type Decision, isLastResort, isServing, type Server, type TargetState } from './server.ts'

/** The facts that a decision depends on, besides the server. Times are ms of the clock. */
export interface DecisionContext {
  readonly nowMs: number
  /** The time of the first successful join. Undefined until then. */
  readonly joinedAtMs: number | undefined
  readonly drainTimeoutMs: number
  /** True if the pool's `allow_servers` lacks the server's address. */
  readonly isRefused?: boolean
  /** True if this agent also probes new `plain` servers, whose member runs only Serf. */
  readonly probesPlain: boolean
  /** Another alive member that now has the server's address and port. */
  readonly newOwner: string | undefined
  /** Number of other servers in the pool that take traffic. */
  readonly othersServing: number
  /** Number of servers in the pool that take traffic, and are not `unlisted`. */
  readonly stayingServing: number
  /** Number of servers in the pool that take traffic, and that a provider announces now. */
  readonly announcedServing: number
  /** Number of servers in the pool that take traffic, and are neither outdated nor draining. */
  readonly currentServing: number
  /** The name of a server list of the pool, such as a file, that has not been read yet. */
  readonly unreadList: string | undefined
  /**
   * True if the server should stay out of traffic, because another program may have its address now. All
   * of these hold then:
   * - its list cannot be read
   * - it was down during this outage of the list
   * - the pool has enough other servers
   */
  readonly isDoubted?: boolean
  /** The member has another server in the pool, which will take traffic soon. */
  readonly hasSuccessor: boolean
  /** This agent has seen the server's member in the cluster, perhaps long ago. */
  readonly wasMemberKnown: boolean
  /**
   * At its start, this agent adopts the servers in HAProxy. This is the time at which half of those
   * servers had been announced again. Undefined until then.
   */
  readonly halfClaimedAtMs: number | undefined
  /** The end of the server's ejection, if it went down too often. */
  readonly ejectedUntilMs: number | undefined
  /** Defined if the server hangs or fails. */
  readonly outlier?: Outlier | undefined
  /** The file and line at which the user's template lists the server with `disabled`. */
  readonly disabledAt?: string | undefined
}

/** How long a server stays while no member announces it. */
const GRACE_PERIOD_MS = 60_000
/**
 * The longest time from a host's death until the cluster marks its member as failed. 4 to 10 s are usual.
 */
export const DETECTION_MS = 30_000
/** How long a withdrawn server may wait for its member's new server. This usually takes 1 s. */
const PORT_CHANGE_MS = 5_000
/**
 * The time in which a newly listed server may fail its probes without counting as a fault. Nomad and DNS
 * list a server before it listens.
 */
const START_MS = 30_000
const DRAIN_POLL_MS = 100
const UNLISTED_POLL_MS = 250

/** A failed member's server without checks is taken out after this many failed probes. */
export const FAILED_PROBES_MAX = 2 // the default of `check.fall`

/**
 * Decides which state one server should have. The state of its member or list gives the first decision.
 * Three things can override it: `disabled` in the user's template, an ejection as an outlier, and the
 * rule that an outdated or backup server gets traffic only as the last resort.
 * A server that its pool does not allow is removed at once, even if it is the last one.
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
 * Tells whether a pool has enough servers to keep its doubted servers out of traffic. A server is
 * doubted if it was down while its list could not be read. Most such servers have only restarted. So
 * they stay out only if enough other servers remain:
 * - at least two, because a stop of the only remaining server would lose requests
 * - at least half of the pool, because the load could be too high for fewer servers
 */
export function canSpare(unbrokenServing = 0, poolSize = 0): boolean {
  return unbrokenServing >= Math.max(2, poolSize / 2)
}

/**
 * Decides about a server that outlier detection has ejected.
 * - At first the server is only drained. It keeps its sticky clients, because it may recover in a
 *   moment.
 * - When the fault is confirmed, the server goes into maintenance and loses its sticky clients. This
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
  if (liveness === 'failed' && list !== undefined) return decideLostByList(server, context, list)
  if (context.newOwner !== undefined) return remove({ code: 'replaced', by: context.newOwner })
  if (liveness === 'withdrawn') return decideWithdrawn(server, context)
  const isLast = isServing(server) && context.othersServing === 0
  if (liveness === 'reaped' && !isLast) return remove({ code: 'reaped' })
  if (liveness === 'left') return drainAndRemove(server, context, 'left')
  if (isGone) return dead({ code: 'container-gone' })
  return liveness === 'failed' ? decideFailed(server, context) : decideUnclaimed(server, context)
}

function decideAlive(server: Readonly<Server>, context: DecisionContext): Decision {
  const { wanted, isProven } = server
  const { ejectedUntilMs, nowMs } = context
  if (wanted.state === 'draining') return keep('drain', wanted.drain ?? { code: 'draining' })
  const list = wanted.source?.list
  if (list !== undefined && context.isDoubted === true)
    return keep('maint', { code: 'list-unknown-down', list })
  if (waitsForProbe(server, context)) {
    const startedMs = server.livenessSinceMs + START_MS
    if (list === undefined || context.stayingServing === 0 || nowMs >= startedMs)
      return keep('entering', { code: 'unproven' })
    return { ...keep('entering', { code: 'list-new', list }), recheckAtMs: startedMs }
  }
  if (ejectedUntilMs !== undefined && context.othersServing > 0) {
    // The server is drained, not removed. So sticky clients stay, and HAProxy needs no reload.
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
 * Decides about a server whose member is alive, but no longer announces it. Usually the server is
 * removed at once.
 *
 * There is one exception. A member that changes its port withdraws the old server before the new one is
 * ready. If no other server takes traffic, the old server waits up to `PORT_CHANGE_MS` for the new one.
 */
function decideWithdrawn(server: Readonly<Server>, context: DecisionContext): Decision {
  const dueMs = server.livenessSinceMs + PORT_CHANGE_MS
  const isOnlyOneServing = isServing(server) && context.othersServing === 0
  if (!isOnlyOneServing || !context.hasSuccessor || context.nowMs >= dueMs)
    return remove({ code: 'withdrawn' })
  return { ...keep('ready', { code: 'moving' }), recheckAtMs: dueMs }
}

/**
 * Decides about a server that no provider lists any more. A list can replace all servers at once, and a
 * pool can change its provider. So the old servers stay until a new server takes traffic, or until
 * `GRACE_PERIOD_MS` is over. That period does not end while a list of the pool has not been read.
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
 * Decides about a server that has disappeared from its list, perhaps by mistake. A registry can lose its
 * data, or its contact with a node. So the server stays in traffic while it works. Once it has been
 * down, it stays out, because another program may have its address.
 */
function decideLostByList(server: Readonly<Server>, context: DecisionContext, list: string): Decision {
  const { wanted, decision, isProven, downSinceMs, failedProbes } = server
  const isSilent = failedProbes >= FAILED_PROBES_MAX
  if (decision.isDead === true || isSilent || (isProven && downSinceMs !== undefined))
    return dead({ code: 'list-lost-down', list })
  if (wanted.state === 'draining') return keep('drain', wanted.drain ?? { code: 'draining' })
  if (waitsForProbe(server, context)) return keep('entering', { code: 'unproven' })
  return keep('ready', { code: 'list-lost', list })
}

/**
 * Decides about a server whose member has failed. Perhaps only the network between the agents has
 * failed, so the server stays while it works. But once it has been down, an untrusted peer may answer at
 * its address. Then the server stays out until its member's agent is back, even if it is the last server
 * (docs/decisions/0021).
 */
function decideFailed(server: Readonly<Server>, context: DecisionContext): Decision {
  const { wanted, decision, uncheckedAddress, lastDownMs = Number.NEGATIVE_INFINITY } = server
  const isUnproven = waitsForProbe(server, context)
  const isSilent =
    server.failedProbes >= FAILED_PROBES_MAX && !isUnproven && uncheckedAddress !== undefined
  // If the agent answers this balancer's ping, the address is still the member's, and a break does not count.
  if (wanted.agent !== 'answers') {
    if (decision.isDead === true) return decision
    if (lastDownMs > server.livenessSinceMs - DETECTION_MS)
      return dead({ code: 'failed-down', member: memberOf(wanted) })
    if (isSilent) return dead({ code: 'failed-silent' })
    if (isUnproven && wanted.state !== 'draining') return dead({ code: 'failed-unproven' })
  }
  if (wanted.state === 'draining') return keep('drain', { code: 'failed-draining' })
  if (isUnproven) return keep('entering', { code: 'unproven' })
  if (isSilent) return keep('maint', { code: 'failed-silent' })
  // The server stays in traffic. HAProxy's checks take it out if it stops working.
  return keep('ready', { code: uncheckedAddress === undefined ? 'failed' : 'failed-answers' })
}

function dead(reason: Reason): Decision {
  return { ...keep('maint', reason), isDead: true }
}

/**
 * Decides about a server that is in HAProxy, but that no member announces.
 * - The server stays until this agent has joined the cluster and read the pool's lists.
 * - It also stays while less than half of HAProxy's servers are announced, because the cluster may be
 *   split.
 * - Otherwise it is drained and removed after `GRACE_PERIOD_MS`, unless it is the last server in
 *   traffic.
 * - A server that has been down gets no grace period, because another program may have its address.
 */
function decideUnclaimed(server: Readonly<Server>, context: DecisionContext): Decision {
  const { nowMs, joinedAtMs, wasMemberKnown, halfClaimedAtMs, othersServing, unreadList } = context
  if (server.drainingSinceMs !== undefined) return drainAndRemove(server, context, 'unclaimed-leaves')
  // A server that was drained when this agent started counts as not proven. It stays drained.
  const state = server.isProven ? 'ready' : 'drain'
  if (unreadList !== undefined) return keep(state, { code: 'unclaimed-unread', list: unreadList })
  const { downSinceMs, lastDownMs = Number.NEGATIVE_INFINITY, livenessSinceMs } = server
  const hadBreak = downSinceMs !== undefined || lastDownMs >= livenessSinceMs
  // Before the first join, this host's own network may be down. That must not empty the pool.
  if (hadBreak && (joinedAtMs !== undefined || context.announcedServing > 0))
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
