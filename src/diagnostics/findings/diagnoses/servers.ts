/** Diagnoses of a server in a pool: its traffic, its drains, and its state in HAProxy. */
import {
  age,
  type CodedMessage,
  addressUseText,
  count,
  ifKnown,
  quoteLine,
  say,
  share,
  toSentence,
} from '../../../messages/index.ts'
import {
  type Case,
  haproxyState,
  isFlappingInHaproxy,
  isOff,
  recentDrift,
  recentFailures,
  refusedDrain,
  poolText,
  silentPool,
} from '../cases.ts'
import { checkFailure } from './checks.ts'
import {
  ago,
  type Diagnosis,
  detectionSentence,
  is,
  nameAndTraffic,
  shell,
  whyCommand,
} from './diagnosis.ts'

const OUTLIER_HEADLINES = {
  hung: { present: ['hangs', 'hang'], past: 'hung' },
  failing: { present: ['answers with errors', 'answer with errors'], past: 'answered with errors' },
} as const

const ONLY_PORT = 'The health check only tests the port'

export const SERVER_DIAGNOSES = {
  serving: {
    severity: 'ok',
    sentence: about => {
      const { reason, status, check, traffic } = about.server ?? {}
      const inHaproxy = status === 'UP' && /OKC?$/.test(check?.status ?? '') ? ', its checks pass' : ''
      const rate = ifKnown`, ${count(traffic?.perSecond, 'request')} per second`
      return say`${nameAndTraffic(about)}: ${reason}${inHaproxy}${rate}${ifKnown`, last request ${age(traffic?.quietMs)} ago`}`
    },
  },
  'stands-by': {
    severity: 'wished',
    isDetail: true,
    sentence: about => say`${nameAndTraffic(about)}: ${about.server?.reason}`,
  },
  'list-lost': {
    severity: 'wrong',
    sentence: about => say`${nameAndTraffic(about)}: ${about.server?.reason}`,
    headline: is('gone'),
  },
  entering: {
    severity: 'wrong',
    isVague: true,
    sentence: about =>
      ifKnown`${nameAndTraffic(about)}: it is ${ifKnown`listed in ${about.server?.source?.list}` || 'announced'}, but its first probe fails: ${checkFailure(about)}` ||
      say`${nameAndTraffic(about)}: ${about.server?.reason}`,
    headline: is('not ready'),
  },
  recovering: {
    severity: ({ server }) => (haproxyState(server) === 'up' ? 'ok' : 'wrong'),
    isVague: true,
    sentence: about =>
      say`${nameAndTraffic(about)}: it answers again, and gets traffic after HAProxy's next good checks`,
    headline: is('not ready'),
  },
  'not-placed': {
    severity: 'wrong',
    isVague: true,
    sentence: ({ name, server, facts }) =>
      say`${name} is not in HAProxy yet for ${poolText(facts, server?.pool)}: ${facts.balancer?.problem?.message || server?.reason}`,
    headline: is('not ready'),
  },
  unclaimed: {
    severity: 'wrong',
    isVague: true,
    sentence: about =>
      say`${nameAndTraffic(about)}, and no member announces it: ${about.server?.reason}`,
    headline: {
      prefix: 'The agent of',
      present: 'is not found',
      past: 'was not found',
      note: 'its agent is not found',
    },
  },
  flapping: {
    severity: 'wrong',
    sentence: about => {
      const { name, member, server } = about
      if (member?.isUnstable === true)
        return say`${nameAndTraffic(about)}: its member had ${count(member.failures, 'failure')} recently, and counts as failed until it is stable`
      if (server?.state === 'drain')
        return say`${name} is kept out of ${poolText(about.facts, server.pool)}: ${server.reason}${ifKnown`; now ${checkFailure(about)}`}`
      if (isFlappingInHaproxy(about))
        return say`${nameAndTraffic(about)}, but it flaps: HAProxy's checks failed and passed again ${server?.downs} times, last ${age(server?.statusAgeMs)} ago`
      return say`${nameAndTraffic(about)}, but it flaps: its member failed and came back ${recentFailures(about)} times in 10 m`
    },
    headline: { present: ['keeps failing', 'keep failing'], past: 'kept failing' },
  },
  'pool-silent': {
    severity: 'wrong',
    effect: about => (silentPool(about)?.hasOpenRequests ? 'waiting' : undefined),
    sentence: about => say`${nameAndTraffic(about)}, but ${silence(about)}`,
    headline: { present: ['answers nothing', 'answer nothing'], past: 'answered nothing' },
    cause: about => `Muster cannot tell why ${silence(about)}`,
    advice: () => ['Look at the number of requests, and at the database.', 'muster logs access'],
  },
  outlier: {
    severity: 'wrong',
    sentence: outlierSentence,
    headline: ({ detection }) =>
      detection?.detector === 'outlier' ? OUTLIER_HEADLINES[detection.cause] : is('ejected'),
    cause: outlierSentence,
    advice: about => [
      'Muster replaces a service that it runs. Restart any other server yourself.',
      whyCommand(about),
    ],
  },
  slow: {
    severity: 'wrong',
    effect: 'slow',
    sentence: about =>
      say`${nameAndTraffic(about)}, but less than its share: ${detectionSentence(about)}`,
    headline: is('slow'),
    cause: ({ name, detection }) =>
      say`${name} answers much slower than the others, so it gets only ${detection?.detector === 'slow server' ? share(detection.share) : undefined} of its normal traffic`,
    advice: about => ['Look at its host and its data.', whyCommand(about)],
  },
  errors: {
    severity: 'wrong',
    sentence: about => {
      const { errors5xx, requests, connectErrors } = about.server?.traffic ?? {}
      return say`${nameAndTraffic(about)} and ${checksOnlyPort(about) ? 'its port is open' : 'its checks pass'}, but ${errors5xx} of ${requests} requests since its start or that of the balancer's agent were answered with 5xx, and ${count(connectErrors, 'connection')} failed${checksOnlyPort(about) ? say`. ${ONLY_PORT}; to test a page, set balancer.pools.${about.server?.pool}.check.http` : ''}`
    },
    headline: OUTLIER_HEADLINES.failing,
    cause: about =>
      checksOnlyPort(about) ? ONLY_PORT : 'The health check passes, but other requests fail',
    advice: () => ['See which requests fail.', 'muster logs access'],
  },
  'weight-zero': {
    // The weight in the member's tag is its operator's wish.
    severity: ({ server }) => (server?.weight === 0 ? 'wished' : 'wrong'),
    sentence: ({ name, server, facts }) =>
      say`${name} gets no new clients in ${poolText(facts, server?.pool)}: ${server?.source?.list ?? 'its tag'} gives it weight ${server?.weight}${ifKnown`, HAProxy has ${server?.haproxyWeight}`}`,
  },

  // drains
  drained: {
    severity: 'wished',
    sentence: about => {
      const { sessions, silent, server, addresses } = about.drain ?? {}
      const left =
        addresses && about.server === undefined
          ? addressUseText(addresses)
          : count(sessions, 'open session')
      if (isOff(about))
        return say`${wasDrained(about)} and is off; to undo: muster drain --undo ${server}`
      return say`${wasDrained(about)}: ${left}${ifKnown`, no answer from ${silent}`}; to undo: muster drain --undo ${server}`
    },
    cause: ({ name, drain }) =>
      say`${name} was drained by ${drain?.by}${ifKnown`: ${quoteLine(drain?.reason)}`}`,
    advice: ({ drain }) => [
      'Take a server back.',
      drain?.pool === undefined
        ? shell`muster drain --undo ${drain?.server}`
        : shell`muster drain --undo ${drain.server} --pool ${drain.pool}`,
    ],
  },
  'drain-held-back': {
    severity: 'wrong',
    sentence: about =>
      say`${wasDrained(about)}, but still gets traffic, because ${poolText(about.facts, about.drain?.heldBack)} has no other live server`,
    headline: is('drained, but still needed'),
    advice: () => ['Start another server.'],
  },
  'below-minimum': {
    severity: 'ok',
    isEvent: true,
    sentence: about => {
      const record = refusedDrain(about)
      const why = toSentence(record?.why as CodedMessage)
      return say`${nameAndTraffic(about)}: a drain by ${record?.actor} was refused ${ago(about, record?.at)}: ${why}`
    },
  },

  // changes that somebody made in HAProxy by hand
  'changed-by-hand': {
    severity: 'wrong',
    sentence: ({ name, server, facts }) =>
      say`${name} gets no traffic in ${poolText(facts, server?.pool)}: somebody has ${haproxyState(server) === 'drain' ? 'drained it' : 'switched it off'} in HAProxy by hand${ifKnown`, ${age(server?.drift?.agoMs)} ago, ${server?.drift?.outcome}`}`,
    headline: is('switched off in HAProxy'),
    advice: () => ['Restore it.', 'muster apply'],
  },
  drift: {
    // A server whose change stays has the finding `changed-by-hand`.
    severity: about =>
      about.server !== undefined || recentDrift(about)?.outcome === 'restored' ? 'ok' : 'wrong',
    isEvent: true,
    sentence: about => {
      const ofServer = about.server?.drift
      if (ofServer !== undefined)
        return say`${nameAndTraffic(about)}: somebody changed it in HAProxy by hand ${age(ofServer.agoMs)} ago, ${ofServer.outcome}`
      const drift = recentDrift(about)
      return say`somebody changed ${drift?.what} by hand ${age(drift?.agoMs)} ago: ${drift && toSentence(drift)}`
    },
  },
} satisfies Record<string, Diagnosis>

function wasDrained(about: Case): string {
  const { by, since, reason } = about.drain ?? {}
  return say`${about.name} was drained by ${by} ${ago(about, since)}${ifKnown` (${quoteLine(reason)})`}`
}

/** Only the balancer itself has the detection. Other nodes know the server's reason. */
function outlierSentence(about: Case): string {
  const { detection, server, service } = about
  const fault =
    detection === undefined
      ? say`${nameAndTraffic(about)}: ${server?.reason}`
      : detectionSentence(about)
  return say`${fault}${ifKnown`; ${service?.name} ${service?.replacement}`}`
}

/** True if HAProxy's check only connects, with or without TLS. */
function checksOnlyPort({ server }: Case): boolean {
  return /L[46]OK/.test(server?.check?.status ?? '')
}

function silence(about: Case): string {
  const detection = silentPool(about)
  const pool = about.facts.pools.find(
    ({ name, balancer }) => name === detection?.pool && balancer === about.facts.node,
  )
  const remedy = pool?.hasLimit
    ? ''
    : '. Against overload, set scale.concurrency of the service, or max_connections of the pool'
  return `${detectionSentence({ ...about, detection })}${remedy}`
}
