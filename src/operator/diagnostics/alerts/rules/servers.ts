/**
 * Alerts about a server in a pool. They cover its drains, health checks, traffic and state in HAProxy.
 */
import {
  age,
  type AlertTypes,
  count,
  ifKnown,
  memoize,
  type NextStep,
  quoteLine,
  say,
  shell,
  sumOf,
  NORMAL_START_MS,
} from '../../../../base/tools/index.ts'
import { RECENT_REQUESTS_MIN } from '../../../../balancer/metrics/index.ts'
import { type Detection, hasSignificantlyHigherFailureRate } from '../../../../balancer/pool/index.ts'
import { describeRemainingVipUse } from '../../../../balancer/vip/sentences.ts'
import {
  type Case,
  type CaseWith,
  checksOnlyPort,
  FLAPS_MIN,
  toHaproxyState,
  isMemberGone,
  isServing,
  poolText,
  RECENT_MS,
  getPoolTitle,
} from '../cases.ts'
import type { Facts } from '../facts.ts'
import { listScaledServicesOnMember } from '../replicas.ts'
import { classifyCheckFailure, checkFailureText } from './checks.ts'
import {
  formatTimeAgo,
  outlierDetectionSentence,
  nameAndRotationText,
  subjectName,
  serverText,
  withWhyCommand,
} from './message-fragments.ts'

type ServerCase = CaseWith<'server'>

export type ServerAlert =
  | (CaseWith<'drain'> & { readonly code: 'drained' | 'drain-held-back' })
  | (ServerCase & {
      readonly code:
        | 'check-fails'
        | 'entering'
        | 'unclaimed'
        | 'flapping'
        | 'outlier'
        | 'errors'
        | 'changed-by-hand'
    })
  | (ServerCase & {
      readonly code: 'pool-silent'
      readonly silence: Detection & { detector: 'silent pool' }
    })

const ERROR_SHARE_MIN = 0.1

const SERVER = { topic: 'server', severity: 'warning', subject: subjectName } as const

export const SERVER_ALERTS: AlertTypes<ServerAlert> = {
  drained: {
    topic: 'member',
    severity: 'info',
    subject: ({ drain }) => drain.server,
    summary: ({ drain }) => say`${drain.server} is drained`,
    description: about => {
      const { sessions, silent, addresses } = about.drain
      if (isMemberGone(about)) return say`${describeDrain(about)} and is off`
      const left =
        addresses && about.server === undefined
          ? describeRemainingVipUse(addresses)
          : count(sessions, 'open session')
      return say`${describeDrain(about)}: ${left}${ifKnown`, no response from ${silent}`}`
    },
    next: ({ drain: { server, pool } }) => [
      'To undo',
      shell`muster drain --undo ${server}` + (pool === undefined ? '' : shell` --pool ${pool}`),
    ],
  },
  'drain-held-back': {
    ...SERVER,
    summary: ({ name }) => say`${name} is drained, but still needed`,
    description: about =>
      say`${describeDrain(about)}, but still gets traffic, because ${poolText(about.facts, about.drain.heldBack)} has no other live server`,
    next: 'Start another server',
  },
  'check-fails': {
    ...SERVER,
    summary: about => say`${serverText(about)} fails its health check`,
    description: about =>
      say`${nameAndRotationText(about)}: ${(isDownAndMissingFromList(about) ? undefined : checkFailureText(about)) ?? about.server.reason}`,
    next: about =>
      classifyCheckFailure(about) === 'unreachable'
        ? withWhyCommand('Check that its host is running and reachable', about)
        : withWhyCommand('Fix or restart the application, or correct its health check', about),
  },
  entering: {
    ...SERVER,
    code: 'not-ready',
    forMs: NORMAL_START_MS,
    summary: about => say`${serverText(about)} is not ready`,
    description: enteringRotationText,
    next: about => withWhyCommand('If this persists, check the application', about),
  },
  unclaimed: {
    ...SERVER,
    code: 'agent-silent',
    forMs: NORMAL_START_MS,
    summary: ({ name }) => say`No agent was found for ${name}`,
    description: about =>
      say`${nameAndRotationText(about)}, but no member announces it: ${about.server.reason}`,
    next: about => withWhyCommand('Start the agent on that host', about),
  },
  flapping: {
    ...SERVER,
    summary: about => say`${serverText(about)} keeps failing`,
    description: about => {
      const { name, server, facts } = about
      return server.state === 'drain'
        ? say`${name} is kept out of ${poolText(facts, server.pool)}: ${server.reason}${ifKnown`; now ${checkFailureText(about)}`}`
        : say`${nameAndRotationText(about)}, but it is flapping: HAProxy's health checks failed and recovered ${server.downs} times, most recently ${age(server.statusAgeMs)} ago`
    },
    next: about => withWhyCommand('Check the application and its host', about),
  },
  outlier: {
    ...SERVER,
    summary: about => say`${serverText(about)} ${outlierSymptomText(about)}`,
    description: outlierText,
    next: about =>
      about.detection?.detector === 'slow server'
        ? withWhyCommand("Check the server's host, and the data that the server works with", about)
        : withWhyCommand(
            'If Muster runs this service, it replaces the instance automatically. Otherwise, restart the server yourself',
            about,
          ),
  },
  errors: {
    ...SERVER,
    code: 'outlier',
    summary: about => say`${serverText(about)} answers with errors`,
    description: about => {
      const { errors5xx, requests, connectErrors } = about.server.traffic ?? {}
      return say`${nameAndRotationText(about)} and ${checksOnlyPort(about.server, about.facts) ? 'its port is open' : 'its health checks pass'}, but it answered ${errors5xx} of ${requests} requests with 5xx, and ${count(connectErrors, 'connection')} failed. These counts cover the time since the server or the load balancer's agent last started`
    },
    next: about =>
      checksOnlyPort(about.server, about.facts)
        ? say`The health check only tests the port; to test a page, set balancer.pools.${about.server.pool}.check.http`
        : withWhyCommand('Check the failing requests', about),
  },
  'changed-by-hand': {
    ...SERVER,
    code: 'drift',
    severity: about => (isManuallyOutOfRotation(about) ? 'warning' : 'info'),
    summary: about => say`${serverText(about)} was changed manually in HAProxy`,
    description: manualChangeText,
    next: ['Change muster.yaml or the template instead. To undo the manual change', 'muster apply'],
  },
  'pool-silent': {
    topic: 'pool',
    severity: ({ silence }) => (silence.hasOpenRequests ? 'critical' : 'warning'),
    subject: ({ server }) => server.pool,
    summary: ({ facts, server }) => say`No server of ${getPoolTitle(facts, server.pool)} is responding`,
    description: ({ facts, silence }) => outlierDetectionSentence(silence, facts),
    next: silentPoolAdvice,
  },
}

export function evaluateDrainRule(about: CaseWith<'drain'>): ServerAlert {
  // A drained server still gets traffic if its pool has no other live server.
  const isHeldBack = about.drain.heldBack !== undefined && (!isMemberGone(about) || isServing(about))
  return { ...about, code: isHeldBack ? 'drain-held-back' : 'drained' }
}

export function evaluateServerRule(about: ServerCase): ServerAlert | undefined {
  const { facts, server } = about
  const silence = facts.balancer?.detections
    .filter(found => found.detector === 'silent pool')
    .find(({ pool }) => pool === server.pool)
  if (silence !== undefined && server.state === 'ready')
    return { ...about, code: 'pool-silent', silence }
  const code = chooseServerAlertCode(about)
  return code && { ...about, code }
}

function chooseServerAlertCode(about: ServerCase) {
  const { server, detection } = about
  const { state, why = '', drift, downs = 0, statusAgeMs = RECENT_MS } = server
  if (isManuallyOutOfRotation(about)) return 'changed-by-hand'
  if (detection?.detector === 'outlier' || why === 'ejected') return 'outlier'
  if (state === 'drain' && why === 'ejected-flapping') return 'flapping'
  // A server is *unclaimed* if it is in HAProxy although no member or server list announces it. Skip
  // `unclaimed-unread`, because a separate alert reports that the pool's server list has not been read
  // yet.
  if (why.startsWith('unclaimed') && why !== 'unclaimed-unread') return 'unclaimed'
  if (isDownAndMissingFromList(about) || (state === 'down' && classifyCheckFailure(about)))
    return 'check-fails'
  if (isEnteringRotation(about)) return 'entering'
  if (detection?.detector === 'slow server') return 'outlier'
  if (downs >= FLAPS_MIN && statusAgeMs < RECENT_MS) return 'flapping'
  if (hasHighFailureRate(about)) return 'errors'
  return drift !== undefined && drift.agoMs <= RECENT_MS ? 'changed-by-hand' : undefined
}

/**
 * Returns true if the server is out of rotation on purpose, because it is new in its server list, a
 * backup server, or disabled.
 */
export function isOutOfRotationOnPurpose({ server }: ServerCase): boolean {
  return ['list-new', 'backup', 'disabled'].includes(server.why ?? '')
}

function isDownAndMissingFromList({ server }: ServerCase): boolean {
  return server.why === 'list-lost-down' || server.why === 'list-unknown-down'
}

/** Returns true if the server exists in HAProxy and is not in maintenance mode. */
function isEnabledInHaproxy({ server }: ServerCase): boolean {
  return server.status !== undefined && toHaproxyState(server) !== 'maint'
}

/**
 * Returns true if the server is about to enter rotation. A replica that is still starting doesn't
 * count, because its own host monitors the start.
 */
function isEnteringRotation(about: ServerCase): boolean {
  const { server, member } = about
  if (server.state !== 'entering' && server.state !== 'down') return false
  if (server.state === 'down' && isEnabledInHaproxy(about)) return toHaproxyState(server) !== 'up'
  const hosts = listScaledServicesOnMember(about).flatMap(({ pool, hosts }) =>
    pool === server.pool ? hosts : [],
  )
  return (
    !isOutOfRotationOnPurpose(about) &&
    !hosts.some(({ name, starting }) => name === member?.name && starting > 0)
  )
}

function enteringRotationText(about: ServerCase): string {
  const { name, server, facts } = about
  if (server.state === 'entering')
    return (
      ifKnown`${nameAndRotationText(about)}: it is ${ifKnown`listed in ${server.source?.list}` || 'announced'}, but its first probe is failing: ${checkFailureText(about)}` ||
      say`${nameAndRotationText(about)}: ${server.reason}`
    )
  return isEnabledInHaproxy(about)
    ? say`${nameAndRotationText(about)}: it is answering again, and will get traffic once it passes HAProxy's next health checks`
    : say`${name} has not been added to ${poolText(facts, server.pool)} in HAProxy yet: ${facts.balancer?.problem?.message || server.reason}`
}

/** Returns true if someone manually took the server out of rotation, and Muster has not restored it. */
function isManuallyOutOfRotation({ server }: ServerCase): boolean {
  if (server.state === 'ready' && server.weight > 0 && server.haproxyWeight === 0) return true
  // Ignore new servers, which are briefly in maintenance mode or drained until Muster's next command
  // enables them.
  if (server.state === 'maint' || server.state === 'entering' || server.drift === undefined)
    return false
  const inHaproxy = toHaproxyState(server)
  return inHaproxy === 'maint' || (inHaproxy === 'drain' && server.state !== 'drain')
}

function manualChangeText(about: ServerCase): string {
  const { name, server, facts } = about
  const when = ifKnown` ${age(server.drift?.agoMs)} ago (${server.drift?.outcome})`
  if (!isManuallyOutOfRotation(about))
    return say`${nameAndRotationText(about)}: someone manually changed it in HAProxy${when}`
  const what = toHaproxyState(server) === 'maint' ? 'disabled it' : 'drained it'
  return say`${name} gets no traffic in ${poolText(facts, server.pool)}: someone manually ${what} in HAProxy${when}`
}

/**
 * Returns true if a server in rotation fails many requests, and fails more often than the rest of its
 * pool. The failure rate is computed from recent requests, because the total counters also include old
 * errors.
 */
function hasHighFailureRate(about: Case): boolean {
  const { errors5xx = 0, connectErrors = 0 } = about.server?.traffic ?? {}
  const { requests = 0, failed = 0 } = about.server?.recent ?? {}
  const isOften = requests >= RECENT_REQUESTS_MIN && failed / requests >= ERROR_SHARE_MIN
  return isServing(about) && errors5xx + connectErrors > 0 && isOften && failsMoreOftenThanPeers(about)
}

/**
 * Returns true if the server fails more often than the other servers in its pool. If all servers fail
 * equally often, the problem is in the application rather than in this server.
 */
function failsMoreOftenThanPeers({ server, facts }: Case): boolean {
  const { requests = 0, failed = 0 } = server?.recent ?? {}
  const pool = sumRecentRequestsByPool(facts).get(`${server?.balancer} ${server?.pool}`)
  if (pool === undefined || pool.requests === requests) return true
  const peersBad = pool.failed - failed
  const peersGood = pool.requests - requests - peersBad
  return hasSignificantlyHigherFailureRate({
    bad: failed,
    good: requests - failed,
    peersBad,
    peersGood,
  })
}

/**
 * Adds up the recent requests of each pool. The result is memoized because it is needed once for each
 * failing server. With 5,000 failing servers, recomputing it each time would take 25 million steps.
 */
const sumRecentRequestsByPool = memoize((facts: Facts) => {
  const serving = facts.servers.filter(({ state }) => state === 'ready')
  const sums = [...Map.groupBy(serving, ({ balancer, pool }) => `${balancer} ${pool}`)].map(
    ([key, servers]) => {
      const recent = servers.flatMap(server => server.recent ?? [])
      return [key, { requests: sumOf(recent, 'requests'), failed: sumOf(recent, 'failed') }] as const
    },
  )
  return new Map(sums)
})

function describeDrain(about: CaseWith<'drain'>): string {
  const { by, since, reason } = about.drain
  return say`${about.name} was drained by ${by} ${formatTimeAgo(about, since)}${ifKnown` (${quoteLine(reason)})`}`
}

function outlierSymptomText({ detection }: ServerCase): string {
  if (detection?.detector === 'slow server') return 'is slow'
  if (detection?.detector !== 'outlier') return 'is ejected'
  return detection.cause === 'hung' ? 'hangs' : 'answers with errors'
}

/**
 * Explains why a server is an outlier. The server's load balancer uses the details of the detection.
 * Other nodes don't have these details, so they use `server.reason`.
 */
function outlierText(about: ServerCase): string {
  const { detection, server, service } = about
  const fault =
    detection === undefined
      ? say`${nameAndRotationText(about)}: ${server.reason}`
      : outlierDetectionSentence(detection, about.facts)
  return say`${fault}${ifKnown`; ${service?.name} ${service?.replacement}`}`
}

function silentPoolAdvice({ facts, server }: ServerCase): NextStep {
  const hasLimit = facts.pools.some(({ name, hasLimit }) => name === server.pool && hasLimit)
  const remedy = hasLimit
    ? ''
    : '. To prevent overload, set scale.concurrency for the service, or max_connections for the pool'
  return [`Check the database${remedy}. To see the requests`, 'muster logs access']
}
