/** Makes the sentence for a finding. */
import { formatAge } from '../../base/index.ts'
import {
  CHECKS,
  type CodedMessage,
  fillTemplate,
  FINDINGS,
  toSentence,
  valueAt,
} from '../../messages/index.ts'
import { type Case, type Finding, lastRemoval, poolsOf } from './cases.ts'
import {
  unreadyPool,
  failedCheckCode,
  isFlappingInHaproxy,
  recentDrift,
  recentFailures,
  refusedDrain,
  unknownPool,
} from './rules.ts'

export function sentenceOf({ code, about }: Pick<Finding, 'code' | 'about'>): string {
  return fillTemplate(FINDINGS[code], path => fieldOf(about, path))
}

/** Reads a field of a sentence's template. */
export function fieldOf(c: Case, path: string): unknown {
  const [name = ''] = path.split('.', 1)
  const compute = COMPUTED_FIELDS[name]
  return valueAt(compute === undefined ? c : { [name]: compute(c) }, path)
}

/** Functions that compute fields of sentences. Undefined: no value. */
const COMPUTED_FIELDS: Readonly<Record<string, (c: Case) => unknown>> = {
  trafficState,
  trafficText: c => fillTemplate('{name}[ {trafficState}]', path => fieldOf(c, path)),
  servicePhrase: ({ name, service }) =>
    service?.name === name ? 'the service' : `its service ${service?.name}`,
  earlierRestarts: ({ service }) => service?.restarts || undefined,
  notReadyReason: ({ service }) => {
    const { request, problem, failure, code = 0 } = service?.probe ?? {}
    if (problem === undefined) return service?.reason
    // If the request is to blame, the service's own reason names the setting.
    if (code >= 400 && code < 500 && service?.reason !== undefined) return service.reason
    return failure === 'refused' ? problem : `${request} ${problem}`
  },
  /** Without a problem, the answer has come after `reason`, and does not explain it. */
  notReadyBody: ({ service }) => service?.probe?.problem && service.probe.body,
  /** The service's port, if the process listens there, but not on the address of the check. */
  loopbackPort: ({ service }) => {
    const isRefused = service?.probe?.failure === 'refused'
    return isRefused && service.listens?.includes(service.port ?? 0) ? service.port : undefined
  },

  refusedDrain,
  refusalReason: c => toSentence(refusedDrain(c)?.['why'] as CodedMessage),

  failedCheck: c => {
    const code = failedCheckCode(c)
    return code && fillTemplate(CHECKS[code], path => fieldOf(c, path))
  },
  checkRequest: ({ server }) => server?.probe?.request ?? 'the check',
  checkAnswer: ({ server }) => server?.probe?.code || server?.check?.code || 'with an error',
  failedChecks: ({ server }) => ((server?.check?.failed ?? 0) > 1 ? server?.check?.failed : undefined),
  expectedAnswer: ({ server, facts }) => facts.pools.find(({ name }) => name === server?.pool)?.expects,

  memberFailures: ({ member }) => (member?.isUnstable === true ? member.failures : undefined),
  pause: ({ server }) => (server?.why === 'held-out' ? server.reason : undefined),
  keptOutOf: ({ server }) => (server?.state === 'drain' ? server.pool : undefined),
  timesDown: c => (isFlappingInHaproxy(c) ? c.server?.downs : undefined),
  recentFailures,
  silentTo: ({ server, facts }) => (server?.why === 'failed-silent' ? facts.node : undefined),
  unknownPool,
  unknownSite: c => (unknownPool(c)?.startsWith('site_') ? unknownPool(c) : undefined),
  poolNames: ({ facts }) => [...new Set(facts.pools.map(({ name }) => name))],
  unreadyPool,
  lastRemoval,
  aloneNode: ({ facts }) => (facts.cluster.isAlone ? facts.node : undefined),
  lastRecord: ({ facts }) => facts.records.findLast(({ kind }) => EXISTENCE_RECORD_KINDS.has(kind)),

  otherBalancer: ({ pool, facts }) => (pool?.balancer === facts.node ? undefined : pool?.balancer),
  poolProblem: ({ worstFinding, hasMembers, pool }) => {
    if (worstFinding !== undefined) return sentenceOf(worstFinding)
    return hasMembers === false && pool?.servers === 0 ? 'no member announces it' : undefined
  },
  poolSummaries: ({ facts }) =>
    facts.pools.map(pool => sentenceOf({ code: 'pool-well', about: { facts, name: pool.name, pool } })),
  readyServices: ({ facts }) => {
    const ready = facts.services.filter(one => one.state === 'ready' && one.name !== 'haproxy')
    return [...new Set(ready.map(one => one.name))] // during a restart, a service has two instances
  },
  recentDrift,
  driftOutcome: c => {
    const drift = recentDrift(c)
    return drift && toSentence(drift)
  },
  guardSentence: ({ guard }) => guard && toSentence(guard),
  failureCause: ({ warning }) =>
    warning?.code === 'requests-fail' && warning.cause ? toSentence(warning.cause) : undefined,
  warningSentence: ({ warning }) => warning && toSentence(warning),
  missingSettings: ({ facts }) => facts.balancer?.missingSettings.map(toSentence).join('; '),
}

/** Kinds of records that prove that a member, server or service existed. */
export const EXISTENCE_RECORD_KINDS: ReadonlySet<string> = new Set(['member', 'receipt', 'service'])

/** Returns what follows the name in a sentence, such as `has been out of pool web for 42 s`. */
function trafficState(c: Case): string | undefined {
  const { facts, server, service } = c
  if (server === undefined) {
    const [pool] = poolsOf(c)
    // A running service may be in the pool on another balancer, so do not say that it is not.
    const mayServe = service?.state === 'ready' || service?.state === 'stopping'
    return pool === undefined || mayServe ? undefined : `is not in pool ${pool}`
  }
  const pool = `pool ${server.pool}${server.balancer === facts.node ? '' : ` on ${server.balancer}`}`
  if (server.state === 'ready') return `takes traffic in ${pool}`
  if (server.state === 'entering') return `is not in ${pool} yet`
  if (server.state === 'drain') return `takes no new clients in ${pool}`
  if (server.statusAgeMs === undefined) return `is out of ${pool}`
  return `has been out of ${pool} for ${formatAge(server.statusAgeMs)}`
}
