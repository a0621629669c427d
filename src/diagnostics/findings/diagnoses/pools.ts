/** Diagnoses of a pool and its requests. */
import { age, count, ifKnown, say, toSentence } from '../../../messages/index.ts'
import { type Case, poolText } from '../cases.ts'
import { type Diagnosis, has, type Headline, is, warningSentence } from './diagnosis.ts'

/** A crash explains the requests that fail in this time after it. */
const CRASH_AGE_MS_MAX = 15_000

export const POOL_DIAGNOSES = {
  'pool-well': { severity: 'ok', isDetail: true, sentence: poolSummary },
  'pool-unused': {
    severity: 'ok',
    isDetail: true,
    sentence: ({ name }) =>
      say`pool ${name} has never had a server. Until it gets one, requests for other names than those of labels get a 404`,
  },
  'pool-disabled': {
    severity: 'ok',
    isDetail: true,
    sentence: ({ name }) =>
      say`pool ${name} has no member, and the template has all its servers disabled`,
  },
  'pool-degraded': {
    severity: ({ worstServer }) => worstServer?.severity ?? 'wrong',
    isDetail: true, // it repeats the finding of a server
    sentence: about => say`${poolSummary(about)}${serverProblem(about)}`,
  },
  'pool-below-minimum': {
    severity: 'wrong',
    isVague: true,
    sentence: about =>
      say`${poolSummary(about)} and should have ${about.pool?.minServers} (min_servers)${serverProblem(about)}`,
    headline: ofPool(has('too few servers')),
  },
  'pool-empty': {
    severity: 'wrong',
    isVague: true,
    priority: 4,
    sentence: about =>
      say`${poolText(about.facts, about.name)} has no server in traffic${onOtherBalancer(about)}${ifKnown`, requests wait up to ${age(about.pool?.holdMs)}`}${serverProblem(about)}`,
    headline: ofPool(has('no server')),
  },

  'list-unknown': {
    severity: 'wrong',
    sentence: warningSentence,
    headline: ofPool(has('no usable list of servers')),
    cause: ({ warning }) =>
      warning?.code === 'list-unknown'
        ? say`Muster cannot use ${warning.list}: ${warning.problem}`
        : undefined,
  },
  'list-shrunk': {
    severity: 'wrong',
    sentence: warningSentence,
    headline: ofPool(has('too few servers in its list')),
  },
  'list-refused': {
    severity: 'wrong',
    sentence: warningSentence,
    headline: ofPool(has('unusable entries')),
  },
  'scale-waits': { severity: 'wished', sentence: warningSentence },
  'list-ignored': { severity: 'wished', sentence: warningSentence },

  'requests-fail': {
    severity: 'wrong',
    isVague: true,
    sentence: about => say`${warningSentence(about)}${ifKnown`. ${failureCause(about)}`}`,
    headline: ofPool(has('errors')),
    cause: about => failureCause(about) ?? 'No cause is known',
    advice: () => ['See which requests fail.', 'muster logs access'],
  },
  'template-server-down': {
    severity: 'wrong',
    sentence: warningSentence,
    headline: is('down'),
    advice: () => ['Start it, or take its line out of the template.'],
  },
  'requests-queue': {
    severity: 'wrong',
    effect: 'queue',
    sentence: warningSentence,
    headline: ofPool(is('overloaded')),
    cause: ({ name, facts }) => say`All servers of ${poolText(facts, name)} are full`,
    advice: () => ['Add servers. If they can take more, raise max_connections or concurrency.'],
  },
  'no-requests': {
    severity: 'wrong',
    priority: 5,
    effect: 'silent',
    sentence: warningSentence,
    headline: { present: ['gets no requests', 'get no requests'], past: 'got no requests' },
    cause: ({ warning }) =>
      say`Before, ${warning?.code === 'no-requests' ? warning.rate : undefined} requests arrived each second, from many addresses`,
    advice: () => ['Check DNS, the firewall and the network in front of the balancers.'],
  },

  // These name a setting or a request. They last longer than the harm, so they are not `wrong`.
  'request-crashes': { severity: 'wished', sentence: warningSentence },
  'request-timed-out': { severity: 'wished', sentence: warningSentence },
  'upload-timed-out': { severity: 'wished', sentence: warningSentence },
  'answer-timed-out': { severity: 'wished', sentence: warningSentence },
  'answer-refused': { severity: 'wished', sentence: warningSentence },
  'scale-conflict': { severity: 'wished', isNotice: true, sentence: warningSentence },
  'cannot-hold': { severity: 'wished', isNotice: true, sentence: warningSentence },
  'unlisted-proxy': { severity: 'wished', sentence: warningSentence },
} satisfies Record<string, Diagnosis>

/** Returns for example `pool web has 1 of 2 servers in traffic`. */
export function poolSummary(about: Case): string {
  const { name, pool } = about
  return say`${poolText(about.facts, name)} has ${pool?.ready} of ${count(pool?.servers, 'server')} in traffic${onOtherBalancer(about)}`
}

function onOtherBalancer({ pool, facts }: Case): string {
  return pool?.balancer === facts.node ? '' : ifKnown` on ${pool?.balancer}`
}

function serverProblem({ worstServer, hasMembers, pool, warning }: Case): string {
  if (worstServer !== undefined) return say`: ${worstServer.sentence}`
  if (warning?.code === 'list-unknown' || warning?.code === 'list-shrunk')
    return say`: ${toSentence(warning)}`
  return hasMembers === false && pool?.servers === 0 ? ': no member announces it' : ''
}

function failureCause(about: Case): string | undefined {
  const { warning } = about
  if (warning?.code !== 'requests-fail') return undefined
  return recentCrash(about) ?? (warning.cause && toSentence(warning.cause))
}

/** A replica is often ready again before its failed requests are counted. Then it has no trouble of its own. */
function recentCrash({ facts, name: pool }: Case): string | undefined {
  const crashed = facts.services.filter(
    service => service.pool === pool && service.failure !== undefined,
  )
  const [last] = crashed.toSorted((a, b) => a.stateAgeMs - b.stateAgeMs)
  if (last === undefined || last.stateAgeMs > CRASH_AGE_MS_MAX) return undefined
  const { restarts } = last
  const repeats = restarts > 1 ? say`. That repeats: ${count(restarts, 'restart')} so far` : ''
  return say`${last.name} on ${last.node} has crashed: ${last.failure}${repeats}`
}

/** A host name needs no word before it. */
function ofPool(headline: Headline): (about: Case) => Headline {
  return ({ facts, name }) =>
    facts.titles?.has(name) ? headline : { ...headline, prefix: ['Pool', 'Pools'] }
}
