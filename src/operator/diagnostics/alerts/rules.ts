/** The rules that find alerts in the facts. `types/` has the words of each code. In each list, causes come before their symptoms. */
import { groupBy, memoize, sumOf } from '../../../base/tools/index.ts'
import { isBalancer, poolsIn } from '../../../cluster/tags/index.ts'
import { RECENT_REQUESTS_MIN } from '../../../balancer/metrics/index.ts'
import { failsMoreOften } from '../../../balancer/pool/index.ts'
import { type Alert, makeAlert, makeCaseAlert } from './alert.ts'
import {
  type Case,
  type CaseWith,
  FLAPS_MIN,
  haproxyState,
  hasOtherReadyInstance,
  hasPart,
  isFlappingInHaproxy,
  isOff,
  isUnknownContainer,
  isWithinStartTime,
  lastRemoval,
  leftBalancers,
  lostMembers,
  type Named,
  type Part,
  poolsOf,
  RECENT_MS,
  recentDrift,
  recentFailures,
  refusedDrain,
  type ReplicasCase,
  silentPool,
  unknownPool,
  unreadyPool,
  withoutBackup,
} from './cases.ts'
import type { Facts, ServerFacts } from './facts.ts'
import {
  hasDemandAlert,
  hostsWith,
  isBlocked,
  isSetByHand,
  maySleep,
  replicasOfInstance,
  sharedBy,
  stuckHosts,
} from './replicas.ts'
import { checkFailureOf, checkFailureText } from './types/checks.ts'
import type { PoolCase } from './types/pools.ts'
import type { FieldsOf, FoundCode } from './types/table.ts'

/** Returns an alert about its subject, or none. */
export type Rule<Subject> = (subject: Subject) => Alert | undefined

/**
 * Tests the condition of an alert. Returns the values for the alert's text, or false or undefined if the
 * condition is not met.
 */
type Finder<Subject, C extends FoundCode> = (subject: Subject) => FieldsOf<C> | false | undefined

/** Makes a rule for a server, its member and its service. */
function rule<C extends FoundCode>(code: C, find: Finder<Case, NoInfer<C>>): Rule<Case> {
  return about => {
    const fields = find(about)
    return fields ? makeCaseAlert(code, fields, about) : undefined
  }
}

/** Makes a rule whose subject is not a server: a pool, the replicas of a service, or this node. */
function ruleFor<Subject, C extends FoundCode>(
  code: C,
  find: Finder<Subject, NoInfer<C>>,
): Rule<Subject> {
  return subject => {
    const fields = find(subject)
    return fields ? makeAlert(code, fields) : undefined
  }
}

/** Makes a `Finder` that matches a case if its field `part` is defined and `condition` is true. */
function having<P extends Part>(part: P, condition: (about: CaseWith<P>) => boolean) {
  return (about: Case) => hasPart(about, part) && condition(about) && about
}

const CRASHES_MIN = 3
/** A service that has crashed counts as crashed until it has been ready for this long. It may crash again at once. */
const SETTLE_MS = 5_000
const ERROR_SHARE_MIN = 0.1

/** True if Muster and HAProxy both have the server in traffic. */
export function isServing({ server }: Case): boolean {
  return server?.state === 'ready' && haproxyState(server) === 'up'
}

/**
 * True if a server in traffic often fails requests, and more often than the rest of its pool. The share
 * comes from recent requests, because the total counters also include old errors.
 */
function hasErrors(c: Case): boolean {
  const { errors5xx = 0, connectErrors = 0 } = c.server?.traffic ?? {}
  const { requests = 0, failed = 0 } = c.server?.recent ?? {}
  const isOften = requests >= RECENT_REQUESTS_MIN && failed / requests >= ERROR_SHARE_MIN
  return isServing(c) && errors5xx + connectErrors > 0 && isOften && isWorseThanOthers(c)
}

/**
 * True if the server fails more often than the other servers of its pool.
 * If all servers fail equally often, the application is to blame, not this server.
 */
function isWorseThanOthers({ server, facts }: Case): boolean {
  const { requests = 0, failed = 0 } = server?.recent ?? {}
  const pool = recentOfPools(facts).get(`${server?.balancer} ${server?.pool}`)
  if (pool === undefined || pool.requests === requests) return true
  const peersBad = pool.failed - failed
  const peersGood = pool.requests - requests - peersBad
  return failsMoreOften({ bad: failed, good: requests - failed, peersBad, peersGood })
}

/** Adds up each pool's recent requests, once. Otherwise 5,000 failing servers would need 25 million steps. */
const recentOfPools = memoize((facts: Facts) => {
  const serving = facts.servers.filter(({ state }) => state === 'ready')
  const sums = [...groupBy(serving, ({ balancer, pool }) => `${balancer} ${pool}`)].map(
    ([key, servers]) => {
      const recent = servers.flatMap(server => server.recent ?? [])
      return [key, { requests: sumOf(recent, 'requests'), failed: sumOf(recent, 'failed') }] as const
    },
  )
  return new Map(sums)
})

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

/**
 * True if the member hosts a service with `scale`, and serves only the pools of such services. Replicas
 * come and go, so it is normal that this member runs none at the moment.
 */
function isBetweenReplicas(c: Case): boolean {
  const shared = sharedBy(c).map(({ pool }) => pool)
  return shared.length > 0 && poolsOf(c).every(pool => shared.includes(pool))
}

/**
 * True for a replica, or the successor of an instance, that is starting normally. A slow start of a
 * replica is treated as a fault only while no other replica serves.
 */
function isPlannedStart(c: Case): boolean {
  const { state, failure } = c.service ?? {}
  if (state !== 'starting' || failure !== undefined || isOnWrongPort(c)) return false
  const replicas = replicasOfInstance(c)
  if (replicas === undefined) return hasOtherReadyInstance(c) && isWithinStartTime(c)
  return replicas.serving > 0 || isWithinStartTime(c)
}

/**
 * True for a new replica that is ready, and that the balancer is still adding to the pool. If that takes
 * too long, the replica's host gives up the start.
 */
function isEnteringReplica(c: Case): boolean {
  const { server, member } = c
  const hosts = sharedBy(c).flatMap(({ pool, hosts }) => (pool === server?.pool ? hosts : []))
  const isNew = server?.state === 'entering' || (server?.state === 'down' && !isPlaced(c))
  return isNew && hosts.some(({ name, starting }) => name === member?.name && starting > 0)
}

/**
 * True if the case's member has failed and is out of traffic, and one alert must stand for all its
 * servers: it ran replicas of a service with `scale`, or it served several pools.
 */
function isLostHost(c: Case): boolean {
  if (c.member?.status !== 'failed' || isServing(c)) return false
  return sharedBy(c).length > 0 || poolsIn(c.member.tags).length > 1
}

/** Makes the alert `host-lost`. It can explain failed requests in each pool of the host. */
function lostHostAlert(c: Case): Alert | undefined {
  if (!hasPart(c, 'member') || !isLostHost(c)) return undefined
  const alert = makeCaseAlert('host-lost', { ...c, name: c.member.name }, c)
  return { ...alert, pools: [...new Set([...alert.pools, ...poolsIn(c.member.tags)])] }
}

function isOnWrongPort({ service }: Case): boolean {
  if (service?.state !== 'starting' || service.port === undefined) return false
  // A process that listens on no port is still starting.
  return service.listens?.[0] !== undefined && !service.listens.includes(service.port)
}

/**
 * Returns the number of restarts of a service that became ready in the last ten minutes. Otherwise 0.
 */
const recentRestarts = ({ service }: Case) =>
  service?.state === 'ready' && service.stateAgeMs <= RECENT_MS ? service.restarts : 0
const isCrashLoop = (c: Case) => recentRestarts(c) >= CRASHES_MIN
const isSettling = (c: CaseWith<'service'>) =>
  c.service.failure !== undefined &&
  recentRestarts(c) > 0 &&
  c.service.stateAgeMs < SETTLE_MS &&
  !isCrashLoop(c)
const isReady = ({ server }: Case) => server?.state === 'ready'
/** True if the server is out of traffic on purpose: it is new in its list, a backup, or disabled. */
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
/**
 * True if no member announces the server. False while the pool's list of servers has not been read yet,
 * because another alert reports that.
 */
const isUnclaimed = ({ server }: Case) =>
  server?.why?.startsWith('unclaimed') === true && server.why !== 'unclaimed-unread'
/** True if HAProxy has the server, and it is not in maintenance. */
const isPlaced = ({ server }: Case) => server?.status !== undefined && haproxyState(server) !== 'maint'
/** True if the server is still down, but its last check did not fail. */
const isRecovering = (c: Case) =>
  c.server?.state === 'down' && isPlaced(c) && checkFailureText(c) === undefined
/** True if a drained server still gets traffic, because its pool has no other live server. */
const isDrainSuspended = (c: Case) => c.drain?.heldBack !== undefined && (!isOff(c) || isServing(c))
/** True if it is a problem that the service does not run: it has failed, or it belongs to a pool. */
const isMissed = ({ service }: Case) => (service?.failureCode ?? service?.pool) !== undefined
const isNotAdmitted = ({ labeled }: Case) => labeled?.reason !== undefined && 'member' in labeled.reason
const isBalancerCase = ({ member }: Case) => isBalancer(member?.tags ?? {})
/**
 * True for a member without a known server or service. False for this node if it is a balancer.
 */
const isBareMember = (c: Case) =>
  c.member !== undefined &&
  c.server === undefined &&
  c.service === undefined &&
  (c.member.name !== c.facts.node || !isBalancerCase(c))

/** Rules for a server, its member and its service. */
export const CASE_RULES: readonly Rule<Case>[] = [
  rule('drain-held-back', having('drain', isDrainSuspended)),
  rule(
    'drained',
    having('drain', c => !isDrainSuspended(c)),
  ),
  // the container with labels
  rule('admission-refused', having('labeled', isNotAdmitted)),
  rule('container-unknown', having('labeled', isUnknownContainer)),
  rule(
    'container-out',
    having('labeled', c => c.labeled.reason !== undefined && !isNotAdmitted(c)),
  ),
  // the process
  rule(
    'quarantined',
    having('service', c => c.service.state === 'quarantined'),
  ),
  rule(
    'ended',
    having('service', c => c.service.state === 'ended' && isMissed(c)),
  ),
  rule(
    'done',
    having('service', c => c.service.state === 'ended' && !isMissed(c)),
  ),
  rule(
    'frozen',
    having('service', c => c.service.isFrozen),
  ),
  rule(
    'crashed',
    having(
      'service',
      c =>
        c.service.state === 'backoff' ||
        (c.service.state === 'starting' && c.service.failure !== undefined),
    ),
  ),
  rule('wrong-port', having('service', isOnWrongPort)),
  rule('replica-starting', c => (isPlannedStart(c) || isEnteringReplica(c)) && c),
  rule(
    'not-ready',
    having('service', c => c.service.state === 'starting' && !isOnWrongPort(c) && !isPlannedStart(c)),
  ),
  rule(
    'stopping',
    having('service', c => c.service.state === 'stopping'),
  ),
  rule(
    'stopped',
    having('service', c => c.service.state === 'stopped' && replicasOfInstance(c) === undefined),
  ),
  // the member
  rule(
    'left',
    having('member', c => c.member.status === 'left'),
  ),
  rule(
    'partition',
    having('member', c => c.member.status === 'failed' && isPartition(c)),
  ),
  lostHostAlert,
  rule(
    'failed',
    having('member', c => c.member.status === 'failed' && !isServing(c) && !isLostHost(c)),
  ),
  rule(
    'failed-served',
    having('member', c => c.member.status === 'failed' && isServing(c)),
  ),
  rule(
    'flapping',
    having('member', c => c.member.isUnstable),
  ),
  // the member's tags
  rule(
    'refused',
    having('member', c => c.server === undefined && c.member.refused.length > 0),
  ),
  rule(
    'address-taken',
    having('member', c => c.server === undefined && c.member.rival !== undefined),
  ),
  rule('no-balancer', c => lacksBalancer(c) && c),
  rule('unknown-pool', c => c.server === undefined && withUnknownPool(c)),
  rule('withdrawn', having('member', isWithdrawn)),
  // HAProxy and its checks
  rule('haproxy-down', c => c.server?.balancer === c.facts.node && withHaproxyDown(c)),
  rule('changed-by-hand', having('server', isChangedByHand)),
  rule('pool-silent', c => {
    const detection = silentPool(c)
    return detection && hasPart(c, 'server') && { ...c, detection }
  }),
  rule(
    'outlier',
    having(
      'server',
      c => (c.detection?.detector === 'outlier' && !silentPool(c)) || c.server.why === 'ejected',
    ),
  ),
  rule('flapping', c => isPaused(c) && !isCrashLoop(c) && c), // it failed too often
  rule('unclaimed', having('server', isUnclaimed)),
  rule('stands-by', having('server', standsBy)),
  rule('list-lost', having('server', isLostByList)),
  rule('leaving', c => isLeaving(c) && !isPaused(c) && !isUnclaimed(c) && c.drain === undefined && c),
  rule(
    'not-placed',
    having('server', c => c.server.state === 'down' && !isPlaced(c) && !isEnteringReplica(c)),
  ),
  rule('refused-connection', failingChecks('refused')),
  rule('timeout', failingChecks('timeout')),
  rule('unreachable', failingChecks('unreachable')),
  rule('check-fails', failingChecks('status', 'tls', 'response', 'socket')),
  rule('recovering', having('server', isRecovering)),
  rule(
    'entering',
    having('server', c => c.server.state === 'entering' && !isEnteringReplica(c) && !standsBy(c)),
  ),
  rule('unknown-pool', c => c.server !== undefined && withUnknownPool(c)),
  // servers in traffic
  rule(
    'too-large',
    having('service', c => c.service.tooLarge !== undefined),
  ),
  rule('crashed', having('service', isSettling)),
  rule(
    'restarted',
    having('service', c => recentRestarts(c) > 0 && !isCrashLoop(c)),
  ),
  rule('crash-loop', having('service', isCrashLoop)),
  rule(
    'replaced',
    having('service', c => c.service.replacement !== undefined),
  ),
  rule(
    'weight-zero',
    having('server', c => isReady(c) && (c.server.weight === 0 || c.server.haproxyWeight === 0)),
  ),
  rule(
    'slow',
    c =>
      c.detection?.detector === 'slow server' &&
      hasPart(c, 'server') && { ...c, detection: c.detection },
  ),
  rule('flapping', c => (isFlappingInHaproxy(c) || recentFailures(c) >= FLAPS_MIN) && c),
  rule('errors', having('server', hasErrors)),
  rule(
    'silent',
    having('member', c => c.facts.silent.includes(c.member.name)),
  ),
  rule(
    'server-drift',
    c => c.server?.drift && c.server.drift.agoMs <= RECENT_MS && { ...c, drift: c.server.drift },
  ),
  rule('below-minimum', c => {
    const refusal = isServing(c) && refusedDrain(c)
    return refusal && { ...c, refusal }
  }),
  rule('serving', having('server', isReady)),
  rule(
    'running',
    having('service', c => c.service.state === 'ready'),
  ),
  rule(
    'container-ready',
    having('labeled', c => c.labeled.reason === undefined && c.server === undefined),
  ),
  rule(
    'container-notes',
    having('labeled', c => c.facts.searchTerm !== undefined && c.labeled.container.notes.length > 0),
  ),
  // members without a known server or service
  rule('leaving', c => isBareMember(c) && c.member?.status === 'leaving' && c),
  rule(
    'balancer',
    having('member', c => isBareMember(c) && isBalancerCase(c)),
  ),
  rule(
    'no-replica',
    having('member', c => isBareMember(c) && isBetweenReplicas(c) && c.member.endpoints.length === 0),
  ),
  rule(
    'no-pool',
    having('member', c => isBareMember(c) && !isBalancerCase(c) && c.member.endpoints.length === 0),
  ),
  rule(
    'announced',
    having('member', c => isBareMember(c) && !isBalancerCase(c) && c.member.endpoints.length > 0),
  ),
]

/** The rules for a pool. Only the first one that applies counts. */
export const POOL_RULES: readonly Rule<PoolCase>[] = [
  ruleFor('pool-asleep', c => c.pool.ready === 0 && c.cause?.level !== 'error' && maySleep(c) && c),
  ruleFor('pool-unused', c => c.pool.ready === 0 && c.facts.unusedPools?.includes(c.name) && c),
  ruleFor('pool-disabled', c => c.pool.ready === 0 && c.pool.isDisabled && c),
  ruleFor('pool-empty', c => c.pool.ready === 0 && c),
  ruleFor('pool-below-minimum', c => c.pool.ready < c.pool.minServers && c),
  ruleFor('pool-degraded', c => c.cause && c),
  ruleFor('pool-well', c => c),
]

/** Rules for a service or pool with `scale`. */
export const REPLICA_RULES: readonly Rule<ReplicasCase>[] = [
  ruleFor('starts-fail', c => hostsWith(c, 'starts-fail').length > 0 && c),
  ruleFor('no-image', c => hostsWith(c, 'no-image').length > 0 && c),
  ruleFor('missed-deploy', c => c.replicas.hosts.some(({ isOutdated }) => isOutdated) && c),
  ruleFor('too-few-replicas', c => isBlocked(c.replicas) && c),
  ruleFor('no-other-place', c => stuckHosts(c.replicas).length > 0 && c),
  ruleFor('at-max', c => hasDemandAlert(c, 'at-max') && c),
  ruleFor('needs-concurrency', c => hasDemandAlert(c, 'needs-concurrency') && c),
  ruleFor('replicas-no-help', c => hasDemandAlert(c, 'no-help') && c),
  ruleFor('hosts-busy', c => hasDemandAlert(c, 'hosts-busy') && c),
  ruleFor(
    'number-stays',
    c => c.replicas.why.code === 'scale-unwatched' && c.facts.cluster.balancers.length === 0 && c,
  ),
  ruleFor(
    'scale-differs',
    c => new Set(c.replicas.hosts.map(({ min, max }) => `${min} ${max}`)).size > 1 && c,
  ),
  ruleFor('set-by-hand', c => isSetByHand(c.replicas) && c),
]

/** Rules for this node, its HAProxy and its files, and for the cluster. */
export const NODE_RULES: readonly Rule<Named>[] = [
  ruleFor('haproxy-down', withHaproxyDown),
  ruleFor('alone', c => isAlone(c) && c),
  ruleFor('partition', c => isPartition(c) && c),
  ruleFor('mass-disappearance', c => {
    const detection = c.facts.balancer?.detections.find(
      report => report.detector === 'mass disappearance',
    )
    return detection && { ...c, detection }
  }),
  ruleFor(
    'event-log',
    c => c.facts.eventLogProblem !== undefined && { ...c, problem: c.facts.eventLogProblem },
  ),
  ruleFor('drift', c => {
    const drift = recentDrift(c)
    return drift && { ...c, drift }
  }),
  ruleFor('vip-no-backup', c => withoutBackup(c).length > 0 && leftBalancers(c).length > 0 && c),
  // A balancer has an alert for each of these members.
  ruleFor(
    'failed-members',
    c => !c.facts.balancer && lostMembers(c).length > 0 && !isPartition(c) && c,
  ),
  ruleFor('missing-setting', c => {
    const settings = c.facts.balancer?.missingSettings ?? []
    return settings.length > 0 && { ...c, settings }
  }),
]

function failingChecks(...failures: readonly ReturnType<typeof checkFailureOf>[]) {
  return having('server', c => c.server.state === 'down' && failures.includes(checkFailureOf(c)))
}

function withUnknownPool(about: Case) {
  const pool = unknownPool(about)
  return pool !== undefined && { ...about, unknownPool: pool }
}

function withHaproxyDown(about: Case) {
  const { balancer } = about.facts
  return balancer && isHaproxyDown(about.facts) && { ...about, balancer }
}

/** True if this node is a balancer, and its HAProxy neither works nor starts. */
export function isHaproxyDown({ balancer }: Facts): boolean {
  return balancer !== undefined && balancer.haproxy !== 'ready' && balancer.haproxy !== 'starting'
}

/**
 * True if this node is probably cut off by the network: at least two members failed together, and no
 * other member is alive. False if a remote host refuses a connection, because that proves that the
 * network works.
 */
function isPartition({ facts }: Named): boolean {
  const { failedTogether, alive } = facts.cluster
  if (failedTogether < 2 || alive > 1 || lostMembers({ facts }).length < 2) return false
  return !checksOfOtherHosts(facts).includes('refused')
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
    .map(server => checkFailureOf({ facts, name: server.name, server }))
}

/**
 * True if no address in the join list has answered. A response with a wrong cluster key counts as a response.
 */
function isAlone({ facts: { cluster, raised } }: Named): boolean {
  return cluster.isAlone && !raised.some(({ code }) => code === 'key-mismatch')
}
