/**
 * The rules that find each diagnosis. `diagnoses/` has the row of each code.
 * In each list, causes come before their symptoms.
 */
import { RECENT_REQUESTS_MIN } from '../../metrics/index.ts'
import { isBalancer as hasBalancerRole } from '../../cluster/index.ts'
import {
  type BalancerProblem,
  isAddressProblem,
  isCertificateMessage,
  isAdmissionRefusal,
  type Warning,
} from '../../messages/index.ts'
import {
  type Case,
  FLAPS_MIN,
  haproxyState,
  isFlappingInHaproxy,
  isUnknownSite,
  isWithinStartTime,
  isOff,
  lastRemoval,
  leftBalancers,
  lostMembers,
  poolsOf,
  RECENT_MS,
  recentDrift,
  recentFailures,
  refusedDrain,
  silentPool,
  unknownPool,
  unreadyPool,
  withoutBackup,
} from './cases.ts'
import { failedCheckCode } from './diagnoses/checks.ts'
import type { Code } from './diagnoses/table.ts'
import type { Facts, ServerFacts } from './facts.ts'
import {
  hasTrouble,
  hostsWith,
  isBlocked,
  isSetByHand,
  maySleep,
  replicasOfInstance,
  sharedBy,
  stuckHosts,
} from './replicas.ts'

/** Finds `code` in each case that meets `condition`. A function chooses the code, or none. */
export type Rule = readonly [
  code: Code | ((c: Case) => Code | undefined),
  condition: (c: Case) => boolean,
]

const CRASHES_MIN = 3
/** With fewer requests, the share of errors says nothing. */
const ERROR_SHARE_MIN = 0.1

/** True if Muster and HAProxy both have the server in traffic. */
export function isServing({ server }: Case): boolean {
  return server?.state === 'ready' && haproxyState(server) === 'up'
}

function hasWarning(...codes: Warning['code'][]): (c: Case) => boolean {
  return ({ warning }) => warning !== undefined && codes.includes(warning.code)
}

/** The last requests count, because HAProxy's counters also have errors that are long over. */
function hasErrors(c: Case): boolean {
  const { errors5xx = 0, connectErrors = 0 } = c.server?.traffic ?? {}
  const { requests = 0, failed = 0 } = c.server?.recent ?? {}
  const isOften = requests >= RECENT_REQUESTS_MIN && failed / requests >= ERROR_SHARE_MIN
  return isServing(c) && errors5xx + connectErrors > 0 && isOften
}

/** True if somebody took the server out of traffic by hand, and Muster has not restored it. */
function isChangedByHand({ server }: Case): boolean {
  const stateInHaproxy = haproxyState(server)
  if (server?.state === 'maint' || server?.state === 'entering') return false // Muster did it
  // A new server is in maintenance or drained for a moment, until Muster's next command switches it on.
  if (server?.drift === undefined) return false
  return stateInHaproxy === 'maint' || (stateInHaproxy === 'drain' && server.state !== 'drain')
}

function lacksBalancer({ facts, member, service, server }: Case): boolean {
  const hasPool =
    service === undefined ? (member?.endpoints.length ?? 0) > 0 : service.pool !== undefined
  const hasBalancer = facts.balancer !== undefined || facts.cluster.balancers.length > 0
  return hasPool && server === undefined && !hasBalancer && facts.cluster.hasTraefik !== true
}

/** True if an alive member announces nothing, because its service is withdrawn or not ready. */
function isWithdrawn(c: Case): boolean {
  const { member, server } = c
  if (server !== undefined || c.service !== undefined || isBetweenReplicas(c)) return false
  if (member?.status !== 'alive' || member.endpoints.length > 0) return false
  return unreadyPool(c) !== undefined || lastRemoval(c) !== undefined
}

/** True if the member shares replicas, and has no other pool. Replicas come and go, so it may have none. */
function isBetweenReplicas(c: Case): boolean {
  const shared = sharedBy(c).map(({ pool }) => pool)
  return shared.length > 0 && poolsOf(c).every(pool => shared.includes(pool))
}

/** True for a replica that starts by plan. A long start counts only while no other replica serves. */
function isPlannedStart(c: Case): boolean {
  const { state, failure } = c.service ?? {}
  const replicas = replicasOfInstance(c)
  if (replicas === undefined || state !== 'starting' || failure !== undefined || isOnWrongPort(c))
    return false
  return replicas.serving > 0 || isWithinStartTime(c)
}

/** True for a new replica that is ready, while the balancer takes it in. Its host gives up if that lasts. */
function isEnteringReplica(c: Case): boolean {
  const { server, member } = c
  const hosts = sharedBy(c).flatMap(({ pool, hosts }) => (pool === server?.pool ? hosts : []))
  const isNew = server?.state === 'entering' || (server?.state === 'down' && !isPlaced(c))
  return isNew && hosts.some(({ name, starting }) => name === member?.name && starting > 0)
}

/** True if a member that shares replicas has failed, and the case is about these replicas. */
function isLostHost(c: Case): boolean {
  return c.member?.status === 'failed' && !isServing(c) && isBetweenReplicas(c)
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
/** True if the server's list or the template keeps it out for now, and nothing is wrong. */
const standsBy = ({ server }: Case) => ['list-new', 'backup', 'disabled'].includes(server?.why ?? '')
const isLostByList = ({ server }: Case) =>
  ['list-lost-down', 'list-unknown-down'].includes(server?.why ?? '')
const isLeaving = (c: Case) =>
  (c.server?.state === 'drain' || c.server?.state === 'maint') &&
  !standsBy(c) &&
  !isLostByList(c) &&
  c.server.why !== 'ejected'
/** True if the server is drained for a while, because it failed too often. */
const isPaused = ({ server }: Case) => server?.state === 'drain' && server.why === 'ejected-flapping'
/** True if no member announces the server. A list that is unread has its own finding. */
const isUnclaimed = ({ server }: Case) =>
  server?.why?.startsWith('unclaimed') === true && server.why !== 'unclaimed-unread'
/** True if HAProxy has the server, and it is not in maintenance. */
const isPlaced = ({ server }: Case) => server?.status !== undefined && haproxyState(server) !== 'maint'
/** True if the server is still down, but its last check did not fail. */
const isRecovering = (c: Case) =>
  c.server?.state === 'down' && isPlaced(c) && failedCheckCode(c) === undefined
/** True if a drained server still gets traffic, because its pool has no other live server. */
const isDrainSuspended = (c: Case) => c.drain?.heldBack !== undefined && (!isOff(c) || isServing(c))
/** True if a service that has ended has failed, or should get requests. */
const isMissed = ({ service }: Case) => (service?.failureCode ?? service?.pool) !== undefined
const isRefusedSite = ({ site }: Case) => site?.reason !== undefined && 'member' in site.reason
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

/** Rules for a server, its member and its service. */
export const RULES: readonly Rule[] = [
  ['name-clash', hasWarning('name-clash')],
  ['drain-held-back', isDrainSuspended],
  ['drained', c => c.drain !== undefined && !isDrainSuspended(c)],
  // the container with labels
  ['admission-refused', isRefusedSite],
  ['container-unknown', isUnknownSite],
  ['container-out', c => c.site?.reason !== undefined && !isRefusedSite(c)],
  // the process
  ['quarantined', c => c.service?.state === 'quarantined'],
  ['ended', c => c.service?.state === 'ended' && isMissed(c)],
  ['done', c => c.service?.state === 'ended' && !isMissed(c)],
  ['crashed', c => c.service?.state === 'backoff'],
  ['frozen', c => c.service?.isFrozen === true],
  ['crashed', c => c.service?.state === 'starting' && c.service.failure !== undefined],
  ['wrong-port', isOnWrongPort],
  ['replica-starting', c => isPlannedStart(c) || isEnteringReplica(c)],
  ['not-ready', c => c.service?.state === 'starting' && !isOnWrongPort(c) && !isPlannedStart(c)],
  ['stop-waits', c => c.service?.state === 'stopping' && isStopBlocked(c)],
  ['stopping', c => c.service?.state === 'stopping' && !isStopBlocked(c)],
  ['stopped', c => c.service?.state === 'stopped' && replicasOfInstance(c) === undefined],
  ['warning', hasWarning('register-fails')],
  // the member
  ['left', c => c.member?.status === 'left'],
  ['key-mismatch', hasWarning('key-mismatch')],
  ['partition', c => c.member?.status === 'failed' && isPartition(c)],
  ['host-lost', isLostHost],
  ['failed', c => c.member?.status === 'failed' && !isServing(c) && !isLostHost(c)],
  ['failed-served', c => c.member?.status === 'failed' && isServing(c)],
  ['flapping', c => c.member?.isUnstable === true],
  // the member's tags
  ['refused', c => c.server === undefined && c.member?.refused[0] !== undefined],
  ['address-taken', c => c.server === undefined && c.member?.rival !== undefined],
  // Without a search term, the node's own rules list these warnings.
  [
    'admission-refused',
    c => isAdmissionRefusal(c.warning) && c.site === undefined && c.facts.searchTerm !== undefined,
  ],
  ['no-balancer', lacksBalancer],
  ['unknown-pool', c => c.server === undefined && unknownPool(c) !== undefined],
  ['withdrawn', isWithdrawn],
  // HAProxy and its checks
  ['haproxy-down', c => c.server?.balancer === c.facts.node && isHaproxyDown(c)],
  ['changed-by-hand', isChangedByHand],
  ['pool-silent', c => silentPool(c) !== undefined],
  [
    'outlier',
    c => (c.detection?.detector === 'outlier' && !silentPool(c)) || c.server?.why === 'ejected',
  ],
  ['flapping', c => isPaused(c) && !isCrashLoop(c)], // it failed too often
  ['unclaimed', isUnclaimed],
  ['stands-by', standsBy],
  ['list-lost', isLostByList],
  ['leaving', c => isLeaving(c) && !isPaused(c) && !isUnclaimed(c) && c.drain === undefined],
  ['not-placed', c => c.server?.state === 'down' && !isPlaced(c) && !isEnteringReplica(c)],
  [failedCheckCode, c => c.server?.state === 'down'],
  ['recovering', isRecovering],
  ['entering', c => c.server?.state === 'entering' && !isEnteringReplica(c) && !standsBy(c)],
  ['unknown-pool', c => c.server !== undefined && unknownPool(c) !== undefined],
  // servers in traffic
  ['too-large', c => c.service?.tooLarge !== undefined],
  ['restarted', c => recentRestarts(c) > 0 && !isCrashLoop(c)],
  ['crash-loop', isCrashLoop],
  ['replaced', c => c.service?.replacement !== undefined],
  ['weight-zero', c => isReady(c) && (c.server?.weight === 0 || c.server?.haproxyWeight === 0)],
  ['slow', c => c.detection?.detector === 'slow server'],
  ['flapping', c => isFlappingInHaproxy(c) || recentFailures(c) >= FLAPS_MIN],
  ['errors', hasErrors],
  ['silent', c => c.member !== undefined && c.facts.silent.includes(c.member.name)],
  ['drift', c => c.server?.drift !== undefined && c.server.drift.agoMs <= RECENT_MS],
  ['below-minimum', c => isServing(c) && refusedDrain(c) !== undefined],
  ['serving', isReady],
  ['running', c => c.service?.state === 'ready'],
  [
    'container-ready',
    c => c.site !== undefined && c.site.reason === undefined && c.server === undefined,
  ],
  [
    'container-notes',
    c => c.facts.searchTerm !== undefined && (c.site?.container.notes.length ?? 0) > 0,
  ],
  // members without a known server or service
  ['leaving', c => isBareMember(c) && c.member?.status === 'leaving'],
  ['balancer', c => isBareMember(c) && isBalancer(c)],
  ['no-replica', c => isBareMember(c) && isBetweenReplicas(c) && c.member?.endpoints.length === 0],
  ['no-pool', c => isBareMember(c) && !isBalancer(c) && c.member?.endpoints.length === 0],
  ['announced', c => isBareMember(c) && !isBalancer(c) && c.member?.endpoints.length !== 0],
]

/** Only the first rule that applies counts. */
export const POOL_RULES: readonly Rule[] = [
  ['pool-asleep', c => c.pool?.ready === 0 && maySleep(c)],
  ['pool-unused', c => c.pool?.ready === 0 && c.facts.unusedPools?.includes(c.name) === true],
  ['pool-disabled', ({ pool }) => pool?.ready === 0 && pool.isDisabled === true],
  ['pool-empty', ({ pool }) => pool?.ready === 0],
  ['pool-below-minimum', ({ pool }) => pool !== undefined && pool.ready < pool.minServers],
  ['pool-degraded', c => c.worstServer !== undefined],
  ['pool-well', () => true],
]

/** Rules for a service or pool with `scale`. */
export const REPLICA_RULES: readonly Rule[] = [
  ['starts-fail', c => hostsWith(c, 'starts-fail').length > 0],
  ['no-image', c => hostsWith(c, 'no-image').length > 0],
  ['missed-deploy', ({ replicas }) => replicas?.hosts.some(({ isOutdated }) => isOutdated) === true],
  ['too-few-replicas', ({ replicas }) => replicas !== undefined && isBlocked(replicas)],
  ['no-other-place', ({ replicas }) => replicas !== undefined && stuckHosts(replicas).length > 0],
  ['at-max', c => hasTrouble(c, 'at-max')],
  ['needs-concurrency', c => hasTrouble(c, 'needs-concurrency')],
  ['replicas-no-help', c => hasTrouble(c, 'no-help')],
  ['hosts-busy', c => hasTrouble(c, 'hosts-busy')],
  [
    'number-stays',
    c => c.replicas?.why.code === 'scale-unwatched' && c.facts.cluster.balancers.length === 0,
  ],
  [
    'scale-differs',
    ({ replicas }) => new Set(replicas?.hosts.map(({ min, max }) => `${min} ${max}`)).size > 1,
  ],
  ['set-by-hand', c => isSetByHand(c.replicas)],
]

/** Rules for this node, its HAProxy and its files, and for the ring. */
export const NODE_RULES: readonly Rule[] = [
  ['warning', hasWarning('address-gone')],
  ['name-clash', hasWarning('name-clash', 'name-claimed')],
  ['vip-none-active', hasWarning('vip-none-active')],
  ['vip-two-active', c => c.warning?.code === 'vip-two-active' && c.warning.agoMs === 0],
  ['haproxy-down', isHaproxyDown],
  [balancerProblemCode, () => true],
  [
    addressProblemCode,
    c => !hasWarning('vip-none-active', 'vip-two-active', 'vip-move-breaks', 'vip-removed')(c),
  ],
  ['cut-off', hasWarning('cut-off')],
  ['alone', isAlone],
  ['partition', isPartition],
  ['mass-disappearance', c => c.detection?.detector === 'mass disappearance'],
  ['key-mismatch', hasWarning('key-mismatch')],
  ['warning', hasWarning('next-ring-key', 'next-balancer-key')],
  ['clock-differs', hasWarning('clock-differs')],
  ['certificate-stale', hasWarning('certificate-stale')],
  ['certificate', c => isCertificateMessage(c.warning)],
  ['warning', hasWarning('certificates-without-key', 'certificates-not-kept', 'certificates-unshared')],
  ['warning', hasWarning('failover-hook-fails')],
  ['warning', hasWarning('stick-tables-unshared')],
  ['journal', c => c.facts.journalProblem !== undefined],
  ['disk-full', hasWarning('disk-full')],
  ['drift', c => recentDrift(c) !== undefined],
  ['other-balancer', hasWarning('other-balancer')],
  ['no-requests', hasWarning('no-requests')],
  ['rolled-back', hasWarning('rolled-back')],
  ['vip-two-active', c => c.warning?.code === 'vip-two-active' && c.warning.agoMs > 0],
  ['vip-move-breaks', hasWarning('vip-move-breaks')],
  ['vip-removed', hasWarning('vip-removed')],
  ['vip-no-backup', c => withoutBackup(c).length > 0 && leftBalancers(c).length > 0],
]

/** Rules for the lists from which a pool takes servers. */
export const LIST_RULES: readonly Rule[] = [
  ['list-unknown', hasWarning('list-unknown')],
  ['list-shrunk', hasWarning('list-shrunk')],
  ['list-refused', hasWarning('list-refused')],
  ['list-ignored', hasWarning('list-ignored')],
]

/** Minor problems of this node. They are listed after the problems of servers. */
export const NODE_MINOR_RULES: readonly Rule[] = [
  ['requests-queue', hasWarning('requests-queue')],
  ['template-server-down', hasWarning('template-server-down')],
  ['connections-full', hasWarning('connections-full')],
  ['requests-fail', hasWarning('requests-fail')],
  ['request-crashes', hasWarning('request-crashes')],
  ['request-timed-out', hasWarning('request-timed-out')],
  ['upload-timed-out', hasWarning('upload-timed-out')],
  ['answer-timed-out', hasWarning('answer-timed-out')],
  ['answer-refused', hasWarning('answer-refused')],
  ['scale-conflict', hasWarning('scale-conflict')],
  ['cannot-hold', hasWarning('cannot-hold')],
  ['stop-killed', hasWarning('stop-killed')],
  ['unlisted-proxy', hasWarning('unlisted-proxy')],
  ['warning', hasWarning('change-waits', 'turn-waits', 'serf-silent', 'containers-unseen')],
  ['warning', hasWarning('scale-command-failed', 'scale-servers-missing')],
  ['scale-waits', hasWarning('scale-engine-waits')],
  ['warning', c => c.warning?.code.startsWith('scale-engine-') === true],
  ...LIST_RULES,
  ['admission-refused', c => isAdmissionRefusal(c.warning)],
  [
    'container-labels',
    hasWarning(
      'container-labels',
      'routes-without-key',
      'labels-unused',
      'containers-untold',
      'weights-need-load',
    ),
  ],
  ['sink-fails', hasWarning('sink-fails')],
  ['sink-lost', hasWarning('sink-lost')],
  ['sink-rejects', hasWarning('sink-rejects')],
  ['sink-behind', hasWarning('sink-behind')],
  ['settings-differ', hasWarning('settings-differ')],
  ['stranger-packets', hasWarning('stranger-packets')],
  ['rpc-open', hasWarning('rpc-open')],
  ['no-ring-key', hasWarning('no-ring-key')],
  ['missing-setting', c => (c.facts.balancer?.missingSettings.length ?? 0) > 0],
  ['failed-members', c => lostMembers(c).length > 0 && !isPartition(c)],
]

/** Returns the code of a warning about the balancer. Only such warnings have a `message`. */
function balancerProblemCode({ warning }: Case): BalancerProblem['code'] | undefined {
  return warning !== undefined && 'message' in warning ? warning.code : undefined
}

function addressProblemCode({ warning }: Case): Code | undefined {
  return isAddressProblem(warning) ? warning.code : undefined
}

/** True if this node is a balancer, and its HAProxy neither works nor starts. */
export function isHaproxyDown({ facts: { balancer } }: Case): boolean {
  return balancer !== undefined && balancer.haproxy !== 'ready' && balancer.haproxy !== 'starting'
}

/**
 * True if at least two members failed together, and nobody is left. A member that is heard, or a host that
 * refuses a connection, proves that the network works.
 */
function isPartition({ facts }: Case): boolean {
  const { failedTogether, alive } = facts.cluster
  if (failedTogether < 2 || alive > 1 || lostMembers({ facts }).length < 2) return false
  return !checksOfOtherHosts(facts).includes('refused-connection')
}

/** True if this balancer has servers on other hosts, and can connect to none of them. */
export function reachesNoServer(facts: Facts): boolean {
  const checks = checksOfOtherHosts(facts)
  return checks.length > 0 && checks.every(code => code === 'unreachable')
}

function checksOfOtherHosts(facts: Facts) {
  const own = facts.members.find(({ name }) => name === facts.node)?.address.replace(/\d+$/, '')
  const isRemote = ({ address }: ServerFacts) =>
    !/^127\.|^\[::1]/.test(address) && !address.startsWith(own ?? ' ')
  return facts.servers
    .filter(server => server.balancer === facts.node && isRemote(server))
    .map(server => failedCheckCode({ facts, name: server.name, server }))
}

/** True if no address in the join list has answered, not even with another key. */
function isAlone({ facts: { cluster } }: Case): boolean {
  return cluster.isAlone && !cluster.warnings.some(({ code }) => code === 'key-mismatch')
}
