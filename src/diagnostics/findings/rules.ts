/** Lists of rules for findings. In each list, causes come before their symptoms. */
import type { WhySeverity } from '../../api/index.ts'
import { isBalancer as hasBalancerRole, unreadyPoolsIn } from '../../cluster/index.ts'
import {
  type BalancerProblem,
  type CheckCode,
  type Code,
  isCertificateMessage,
  isGuestRefusal,
  type Warning,
} from '../../messages/index.ts'
import { type Case, isAbout, lastRemoval } from './cases.ts'
import type { MemberFacts, ServerFacts } from './facts.ts'

export type Rule = readonly [
  code: Code | ((c: Case) => Code | undefined), // undefined: no finding
  severity: WhySeverity,
  condition: (c: Case) => boolean,
]

export const RECENT_MS = 10 * 60_000
const FLAPS_MIN = 3
const CRASHES_MIN = 3
/** With fewer requests, the share of errors says nothing. */
export const REQUESTS_MIN = 20
const ERROR_SHARE_MIN = 0.1

/** Codes for HAProxy's `check_status`. Other failures get the code `check-answer`. */
const CHECK_CODES: Readonly<Record<string, CheckCode>> = {
  L4CON: 'refused-connection',
  L4TOUT: 'unreachable',
  L6RSP: 'check-tls',
  L6TOUT: 'timeout',
  L7STS: 'check-status',
  L7TOUT: 'timeout',
  PROCTOUT: 'timeout',
  SOCKERR: 'check-socket',
}
/** Values of `check_status` for a check that has passed, or that has no result yet. */
const NOT_FAILED = /^$|^UNK$|^INI$|OKC?$/

/** Returns why HAProxy's checks fail, or else why the agent's own probe failed. */
export function failedCheckCode({ server, facts }: Case): CheckCode | undefined {
  const { check, probe } = server ?? {}
  if (check !== undefined && !NOT_FAILED.test(check.status)) {
    const code = CHECK_CODES[check.status] ?? 'check-answer'
    const pool = facts.pools.find(one => one.name === server?.pool && one.balancer === server.balancer)
    // If the check expects a certain answer, a wrong answer also ends in a timeout.
    if (code === 'timeout' && pool?.expects !== undefined) return 'check-answer'
    // `L4CON` is a refused connection, or another error such as "no route to host".
    const hasOtherError = check.words !== '' && !/refused/i.test(check.words)
    return code === 'refused-connection' && hasOtherError ? 'unreachable' : code
  }
  if (probe?.problem === undefined) return undefined
  if (probe.code !== undefined) return 'check-status'
  if (probe.failure === 'refused') return 'refused-connection'
  return probe.failure === 'late' ? 'timeout' : 'check-answer'
}

/** Converts HAProxy's status of a server, such as `DOWN 1/2`, to a code. */
function haproxyState({ status = '' }: Partial<ServerFacts> = {}): 'maint' | 'drain' | 'down' | 'up' {
  if (status.startsWith('MAINT')) return 'maint'
  if (status.startsWith('DRAIN')) return 'drain'
  return status.startsWith('DOWN') ? 'down' : 'up'
}

export function isServing({ server }: Case): boolean {
  return server?.state === 'ready' && haproxyState(server) === 'up'
}

function hasWarning(...codes: Warning['code'][]): (c: Case) => boolean {
  return ({ warning }) => warning !== undefined && codes.includes(warning.code)
}

/** Finds a pool that an alive member announces, but no balancer has. */
export function unknownPool({ facts: { pools, balancer }, member }: Case): string | undefined {
  if (member?.status !== 'alive' || pools.length === 0) return undefined
  // A balancer knows why it has refused labels: `guest-refused`.
  const endpoints = member.endpoints.filter(({ isLabeled }) => !isLabeled || balancer === undefined)
  return endpoints.find(({ pool }) => !pools.some(({ name }) => name === pool))?.pool
}

/** Returns the server's last command, if it was a drain that was refused recently. */
export function refusedDrain(c: Case) {
  const commands = c.facts.records.filter(record => record.kind === 'command')
  const command = commands.findLast(({ server }) => isAbout(server, c))
  const isRefused = command?.why?.code === 'below-minimum'
  return command !== undefined && isRefused && isRecent(c, command.at) ? command : undefined
}

export function recentFailures(c: Case): number {
  const records = c.facts.records.filter(record => record.kind === 'member')
  return records.filter(
    ({ member, event, at }) => member === c.member?.name && event === 'failed' && isRecent(c, at),
  ).length
}

function isRecent({ facts }: Case, at: string): boolean {
  return facts.nowMs - Date.parse(at) < RECENT_MS
}

/** True if the server goes down repeatedly, and its status has changed recently. */
export function isFlappingInHaproxy(c: Case): boolean {
  const { downs = 0, statusAgeMs = Number.POSITIVE_INFINITY } = c.server ?? {}
  return downs >= FLAPS_MIN && statusAgeMs < RECENT_MS
}

/** The last requests count most. Other balancers report only all requests since the server's start. */
function hasErrors(c: Case): boolean {
  const { requests = 0, errors5xx = 0, connectErrors = 0 } = c.server?.traffic ?? {}
  const sinceStart = { requests, failed: errors5xx + connectErrors }
  const recent = c.server?.recent
  const counted = recent !== undefined && recent.requests >= REQUESTS_MIN ? recent : sinceStart
  const isOften =
    counted.requests >= REQUESTS_MIN && counted.failed / counted.requests >= ERROR_SHARE_MIN
  return isServing(c) && sinceStart.failed > 0 && isOften
}

/** True if somebody took the server out of traffic by hand, and Muster has not restored it. */
function isChangedByHand({ server }: Case): boolean {
  const stateInHaproxy = haproxyState(server)
  if (server?.state === 'maint' || server?.state === 'entering') return false // Muster did it
  // A new server is in maintenance for a moment, until Muster switches it on.
  if (server?.state === 'down' && server.drift === undefined) return false
  return stateInHaproxy === 'maint' || (stateInHaproxy === 'drain' && server?.state !== 'drain')
}

function lacksBalancer({ facts, member, service, server }: Case): boolean {
  const hasPool = service?.pool !== undefined || (member?.endpoints.length ?? 0) > 0
  const hasBalancer = facts.balancer !== undefined || facts.cluster.balancers.length > 0
  return hasPool && server === undefined && !hasBalancer
}

/** True if an alive member announces nothing, because its service is withdrawn or not ready. */
function isWithdrawn(c: Case): boolean {
  const { member, server } = c
  if (server !== undefined || c.service !== undefined) return false
  if (member?.status !== 'alive' || member.endpoints.length > 0) return false
  return unreadyPool(c) !== undefined || lastRemoval(c) !== undefined
}

type Tagged = Pick<MemberFacts, 'tags'>

/** Finds a pool whose tag is empty. Then the member's service for this pool is not ready. */
export function unreadyPool({ member }: { readonly member?: Tagged | undefined }): string | undefined {
  return unreadyPoolsIn(member?.tags ?? {})[0]
}

function isOnWrongPort({ service }: Case): boolean {
  if (service?.state !== 'starting' || service.port === undefined) return false
  // A process that listens on no port is still starting.
  return service.listens?.[0] !== undefined && !service.listens.includes(service.port)
}

/** A service's restarts if it has been ready for at most ten minutes, otherwise 0. */
const recentRestarts = ({ service }: Case) =>
  service?.state === 'ready' && service.stateAgeMs <= RECENT_MS ? service.restarts : 0
const isCrashLoop = (c: Case) => recentRestarts(c) >= CRASHES_MIN
const isReady = ({ server }: Case) => server?.state === 'ready'
const isLeaving = ({ server }: Case) => server?.state === 'drain' || server?.state === 'maint'
/** True if the server is drained for a while, because it failed too often. */
const isPaused = ({ server }: Case) => server?.state === 'drain' && server.why === 'held-out'
/** True if no member announces the server. */
const isUnclaimed = ({ server }: Case) => server?.why?.startsWith('unclaimed') === true
/** True if HAProxy has the server, and it is not in maintenance. */
const isPlaced = ({ server }: Case) => server?.status !== undefined && haproxyState(server) !== 'maint'
/** True if the server is still down, but its last check did not fail. */
const isRecovering = (c: Case) =>
  c.server?.state === 'down' && isPlaced(c) && failedCheckCode(c) === undefined
/** True if a drained server still gets traffic, because its pool has no other live server. */
const isDrainSuspended = ({ drain }: Case) => drain?.heldBack !== undefined
const isStopBlocked = hasWarning('stop-waits')
const isBalancer = ({ member }: Case) => hasBalancerRole(member?.tags ?? {})
/**
 * True for a member without a known server or service. False for this node if it is a balancer.
 */
const isBareMember = (c: Case) =>
  c.member !== undefined &&
  c.server === undefined &&
  c.service === undefined &&
  (c.member.name !== c.facts.node || !isBalancer(c))

/** Rules for a server, its member and its service. `wished`: an operator wanted this state. */
export const RULES: readonly Rule[] = [
  ['name-clash', 'wrong', hasWarning('name-clash')],
  ['drain-held-back', 'wrong', isDrainSuspended],
  ['drained', 'wished', c => c.drain !== undefined && !isDrainSuspended(c)],
  ['warning', 'wrong', hasWarning('service-rejected')],
  // the process
  ['quarantined', 'wrong', c => c.service?.state === 'quarantined'],
  ['crashed', 'wrong', c => c.service?.state === 'backoff'],
  ['frozen', 'wrong', c => c.service?.isFrozen === true],
  ['crashed', 'wrong', c => c.service?.state === 'starting' && c.service.failure !== undefined],
  ['wrong-port', 'wrong', isOnWrongPort],
  ['not-ready', 'wrong', c => c.service?.state === 'starting' && !isOnWrongPort(c)],
  ['stop-waits', 'wrong', c => c.service?.state === 'stopping' && isStopBlocked(c)],
  ['stopping', 'wished', c => c.service?.state === 'stopping' && !isStopBlocked(c)],
  ['stopped', 'wrong', c => c.service?.state === 'stopped'],
  // the member
  ['left', 'wished', c => c.member?.status === 'left'],
  ['key-mismatch', 'wrong', hasWarning('key-mismatch')],
  ['partition', 'wrong', c => c.member?.status === 'failed' && isPartition(c)],
  ['failed', 'wrong', c => c.member?.status === 'failed' && !isServing(c)],
  ['failed-served', 'wrong', c => c.member?.status === 'failed' && isServing(c)],
  ['flapping', 'wrong', c => c.member?.isUnstable === true],
  // the member's tags
  ['refused', 'wrong', c => c.server === undefined && c.member?.refused[0] !== undefined],
  ['address-taken', 'wrong', c => c.server === undefined && c.member?.rival !== undefined],
  // Without a search term, the node's own rules list these warnings.
  ['guest-refused', 'wrong', c => isGuestRefusal(c.warning) && c.facts.searchTerm !== undefined],
  ['no-balancer', 'wrong', lacksBalancer],
  ['unknown-pool', 'wrong', c => c.server === undefined && unknownPool(c) !== undefined],
  ['withdrawn', 'wrong', isWithdrawn],
  // HAProxy and its checks
  ['haproxy-down', 'wrong', c => c.server?.balancer === c.facts.node && isHaproxyDown(c)],
  ['changed-by-hand', 'wrong', isChangedByHand],
  ['flapping', 'wrong', c => isPaused(c) && !isCrashLoop(c)], // it failed too often
  ['unclaimed', 'wrong', isUnclaimed],
  ['leaving', 'wished', c => isLeaving(c) && !isPaused(c) && !isUnclaimed(c) && c.drain === undefined],
  ['not-placed', 'wrong', c => c.server?.state === 'down' && !isPlaced(c)],
  [failedCheckCode, 'wrong', c => c.server?.state === 'down'],
  ['recovering', 'ok', c => isRecovering(c) && haproxyState(c.server) === 'up'],
  ['recovering', 'wrong', c => isRecovering(c) && haproxyState(c.server) !== 'up'],
  ['entering', 'wrong', c => c.server?.state === 'entering'],
  ['unknown-pool', 'wrong', c => c.server !== undefined && unknownPool(c) !== undefined],
  // servers in traffic
  ['restarted', 'ok', c => recentRestarts(c) > 0 && !isCrashLoop(c)],
  ['crash-loop', 'wrong', isCrashLoop],
  ['weight-zero', 'wished', c => isReady(c) && c.server?.weight === 0], // set by the member's tag
  ['weight-zero', 'wrong', c => isReady(c) && c.server?.weight !== 0 && c.server?.haproxyWeight === 0],
  ['slow', 'wrong', c => c.guard?.guard === 'slow server'],
  ['flapping', 'wrong', c => isFlappingInHaproxy(c) || recentFailures(c) >= FLAPS_MIN],
  ['errors', 'wrong', hasErrors],
  ['silent', 'wrong', c => c.member !== undefined && c.facts.silent.includes(c.member.name)],
  ['drift', 'ok', c => c.server?.drift !== undefined && c.server.drift.agoMs <= RECENT_MS],
  ['below-minimum', 'ok', c => isServing(c) && refusedDrain(c) !== undefined],
  ['serving', 'ok', isReady],
  ['running', 'ok', c => c.service?.state === 'ready'],
  // members without a known server or service
  ['leaving', 'wished', c => isBareMember(c) && c.member?.status === 'leaving'],
  ['balancer', 'ok', c => isBareMember(c) && isBalancer(c)],
  ['no-pool', 'ok', c => isBareMember(c) && !isBalancer(c) && c.member?.endpoints.length === 0],
  ['announced', 'ok', c => isBareMember(c) && !isBalancer(c) && c.member?.endpoints.length !== 0],
]

export const POOL_RULES: readonly Rule[] = [
  ['pool-empty', 'wrong', ({ pool }) => pool?.ready === 0],
  ['pool-below-minimum', 'wrong', ({ pool }) => pool !== undefined && pool.ready < pool.minServers],
  ['pool-degraded', 'wrong', c => c.worstFinding?.severity === 'wrong'],
  ['pool-degraded', 'wished', c => c.worstFinding?.severity === 'wished'],
  ['pool-well', 'ok', () => true],
]

/** Rules for this node, its HAProxy and its files, and for the cluster. */
export const NODE_RULES: readonly Rule[] = [
  ['warning', 'wrong', hasWarning('address-gone')],
  ['name-clash', 'wrong', hasWarning('name-clash', 'name-claimed')],
  ['haproxy-down', 'wrong', isHaproxyDown],
  [balancerProblemCode, 'wrong', () => true], // no finding if the function returns undefined
  ['alone', 'wrong', isAlone],
  ['partition', 'wrong', isPartition],
  ['mass-disappearance', 'wrong', c => c.guard?.guard === 'mass disappearance'],
  ['key-mismatch', 'wrong', hasWarning('key-mismatch')],
  ['warning', 'wrong', hasWarning('next-ring-key', 'next-balancer-key')],
  ['certificate', 'wrong', c => isCertificateMessage(c.warning)],
  ['warning', 'wrong', hasWarning('certificates-without-key', 'certificates-unshared')],
  ['journal', 'wrong', c => c.facts.journalProblem !== undefined],
  ['disk-full', 'wrong', hasWarning('disk-full')],
  ['drift', 'ok', c => recentDrift(c)?.outcome === 'restored'],
  ['drift', 'wrong', c => recentDrift(c) !== undefined && recentDrift(c)?.outcome !== 'restored'],
  ['other-balancer', 'wrong', hasWarning('other-balancer')],
  ['no-requests', 'wrong', hasWarning('no-requests')],
  ['rolled-back', 'wished', hasWarning('rolled-back')],
]

/** Minor problems of this node. They are listed after the problems of servers. */
export const NODE_MINOR_RULES: readonly Rule[] = [
  ['requests-queue', 'wrong', hasWarning('requests-queue')],
  ['connections-full', 'wrong', hasWarning('connections-full')],
  ['requests-fail', 'wrong', hasWarning('requests-fail')],
  // These name a setting or a request. They last longer than the harm, so they do not count as harm.
  ['request-crashes', 'wished', hasWarning('request-crashes')],
  ['request-timed-out', 'wished', hasWarning('request-timed-out')],
  ['upload-timed-out', 'wished', hasWarning('upload-timed-out')],
  ['answer-timed-out', 'wished', hasWarning('answer-timed-out')],
  ['answer-refused', 'wished', hasWarning('answer-refused')],
  ['unlisted-proxy', 'wished', hasWarning('unlisted-proxy')],
  ['warning', 'wrong', hasWarning('change-waits', 'turn-waits', 'serf-silent', 'containers-unseen')],
  ['guest-refused', 'wrong', c => isGuestRefusal(c.warning)],
  ['container-labels', 'wished', hasWarning('container-labels', 'sites-without-key')],
  ['stranger-packets', 'wished', hasWarning('stranger-packets')],
  ['rpc-open', 'ok', hasWarning('rpc-open')],
  ['no-ring-key', 'ok', hasWarning('no-ring-key')],
  ['missing-setting', 'ok', c => (c.facts.balancer?.missingSettings.length ?? 0) > 0],
  ['failed-members', 'wrong', c => c.facts.cluster.failed.length > 0 && !isPartition(c)],
]

/** Returns the code of a warning about the balancer. Only such warnings have a `message`. */
function balancerProblemCode({ warning }: Case): BalancerProblem['code'] | undefined {
  return warning !== undefined && 'message' in warning ? warning.code : undefined
}

export function isHaproxyDown({ facts: { balancer } }: Case): boolean {
  return balancer !== undefined && balancer.haproxy !== 'ready' && balancer.haproxy !== 'starting'
}

/** True if at least two members failed together, and fewer are alive (not counting this node). */
function isPartition({ facts: { cluster } }: Case): boolean {
  return cluster.failedTogether >= 2 && cluster.failedTogether > cluster.alive - 1
}

/** True if no address in the join list has answered, not even with another key. */
function isAlone({ facts: { cluster } }: Case): boolean {
  return cluster.isAlone && !cluster.warnings.some(({ code }) => code === 'key-mismatch')
}

/** Returns the last change that somebody made in HAProxy by hand, if it is recent. */
export function recentDrift({ facts }: Case) {
  const last = facts.balancer?.drifts.at(-1)
  return last !== undefined && last.agoMs <= RECENT_MS ? last : undefined
}
