/** Diagnoses of a server in a pool: its traffic, its drains, and its state in HAProxy. */
import { age, count, ifKnown, is, quoteLine, say, share, shell } from '../../../../base/tools/index.ts'
import type { Detection } from '../../../../balancer/pool/index.ts'
import { addressUseText } from '../../../../balancer/vip/sentences.ts'
import {
  type Case,
  type CaseWith,
  checksOnlyPort,
  haproxyState,
  isFlappingInHaproxy,
  isOff,
  poolText,
  recentFailures,
  type refusedDrain,
} from '../cases.ts'
import type { ServerFacts } from '../facts.ts'
import { type CodedMessage, toSentence } from '../to-sentence.ts'
import { checkFailureText } from './checks.ts'
import { ago, detectionSentence, nameAndTraffic, typesOf, whyCommand } from './parts.ts'

const OUTLIER_TITLES = {
  hung: { present: ['hangs', 'hang'], past: 'hung' },
  failing: { present: ['answers with errors', 'answer with errors'], past: 'answered with errors' },
} as const

const ONLY_PORT = 'The health check only tests the port'

type ServerCase = CaseWith<'server'>
type DetectionCase<Detector> = ServerCase & {
  readonly detection: Detection & { readonly detector: Detector }
}

const OF_SERVERS = typesOf<ServerCase>('server')({
  serving: {
    level: 'ok',
    sentence: about => {
      const { reason, status, check, traffic } = about.server
      const inHaproxy =
        status === 'UP' && /OKC?$/.test(check?.status ?? '') ? ', its last check passed' : ''
      const rate = ifKnown`, ${count(traffic?.perSecond, 'request')} per second`
      return say`${nameAndTraffic(about)}: ${reason}${inHaproxy}${rate}${ifKnown`, last request ${age(traffic?.quietMs)} ago`}`
    },
  },
  'stands-by': {
    level: 'intended',
    sentence: about => say`${nameAndTraffic(about)}: ${about.server.reason}`,
  },
  'list-lost': {
    level: 'error',
    sentence: about => say`${nameAndTraffic(about)}: ${about.server.reason}`,
    title: is('gone'),
  },
  entering: {
    level: 'error',
    isSymptom: true,
    sentence: about =>
      ifKnown`${nameAndTraffic(about)}: it is ${ifKnown`listed in ${about.server.source?.list}` || 'announced'}, but its first probe fails: ${checkFailureText(about)}` ||
      say`${nameAndTraffic(about)}: ${about.server.reason}`,
    title: is('not ready'),
  },
  recovering: {
    level: ({ server }) => (haproxyState(server) === 'up' ? 'ok' : 'error'),
    isSymptom: true,
    sentence: about =>
      say`${nameAndTraffic(about)}: it answers again, and gets traffic after HAProxy's next good checks`,
    title: is('not ready'),
  },
  'not-placed': {
    level: 'error',
    isSymptom: true,
    sentence: ({ name, server, facts }) =>
      say`${name} is not in HAProxy yet for ${poolText(facts, server.pool)}: ${facts.balancer?.problem?.message || server.reason}`,
    title: is('not ready'),
  },
  unclaimed: {
    level: 'error',
    isSymptom: true,
    sentence: about =>
      say`${nameAndTraffic(about)}, and no member announces it: ${about.server.reason}`,
    title: {
      prefix: 'The agent of',
      present: 'is not found',
      past: 'was not found',
      note: 'its agent is not found',
    },
  },
  outlier: {
    level: 'error',
    sentence: outlierSentence,
    title: ({ detection }) =>
      detection?.detector === 'outlier' ? OUTLIER_TITLES[detection.cause] : is('ejected'),
    cause: outlierSentence,
    advice: about => [
      'Muster replaces a service that it runs. Restart any other server yourself.',
      whyCommand(about),
    ],
  },
  errors: {
    level: 'error',
    sentence: about => {
      const { errors5xx, requests, connectErrors } = about.server.traffic ?? {}
      return say`${nameAndTraffic(about)} and ${checksOnlyPort(about.server) ? 'its port is open' : 'its checks pass'}, but ${errors5xx} of ${requests} requests since its start or that of the balancer's agent were answered with 5xx, and ${count(connectErrors, 'connection')} failed${checksOnlyPort(about.server) ? say`. ${ONLY_PORT}; to test a page, set balancer.pools.${about.server.pool}.check.http` : ''}`
    },
    title: OUTLIER_TITLES.failing,
    cause: about =>
      checksOnlyPort(about.server) ? ONLY_PORT : 'The health check passes, but other requests fail',
    advice: () => ['See which requests fail.', 'muster logs access'],
  },
  'weight-zero': {
    // The weight in the member's tag is its operator's wish.
    level: ({ server }) => (server.weight === 0 ? 'intended' : 'error'),
    sentence: ({ name, server, facts }) =>
      say`${name} gets no new clients in ${poolText(facts, server.pool)}: ${server.source?.list ?? 'its tag'} gives it weight ${server.weight}${ifKnown`, HAProxy has ${server.haproxyWeight}`}`,
  },

  'changed-by-hand': {
    level: 'error',
    sentence: ({ name, server, facts }) =>
      say`${name} gets no traffic in ${poolText(facts, server.pool)}: somebody has ${haproxyState(server) === 'drain' ? 'drained it' : 'switched it off'} in HAProxy by hand${ifKnown`, ${age(server.drift?.agoMs)} ago, ${server.drift?.outcome}`}`,
    title: is('switched off in HAProxy'),
    advice: () => ['Restore it.', 'muster apply'],
  },
})

export const SERVER_ALERTS = {
  ...OF_SERVERS,
  ...typesOf<Case>('server')({
    flapping: {
      level: 'error',
      sentence: about => {
        const { name, member, server } = about
        if (member?.isUnstable === true)
          return say`${nameAndTraffic(about)}: its member had ${count(member.failures, 'failure')} recently, and counts as failed until it is stable`
        if (server?.state === 'drain')
          return say`${name} is kept out of ${poolText(about.facts, server.pool)}: ${server.reason}${ifKnown`; now ${checkFailureText(about)}`}`
        if (isFlappingInHaproxy(about))
          return say`${nameAndTraffic(about)}, but it flaps: HAProxy's checks failed and passed again ${server?.downs} times, last ${age(server?.statusAgeMs)} ago`
        return say`${nameAndTraffic(about)}, but it flaps: its member failed and came back ${recentFailures(about)} times in 10 m`
      },
      title: { present: ['keeps failing', 'keep failing'], past: 'kept failing' },
    },
  }),
  ...typesOf<DetectionCase<'silent pool'>>('server')({
    'pool-silent': {
      level: 'error',
      impact: ({ detection }) => (detection.hasOpenRequests ? 'waiting' : undefined),
      sentence: about => say`${nameAndTraffic(about)}, but ${silence(about)}`,
      title: { present: ['answers nothing', 'answer nothing'], past: 'answered nothing' },
      cause: about => `Muster cannot tell why ${silence(about)}`,
      advice: () => ['Look at the number of requests, and at the database.', 'muster logs access'],
    },
  }),
  ...typesOf<DetectionCase<'slow server'>>('server')({
    slow: {
      level: 'error',
      impact: 'slow',
      sentence: about =>
        say`${nameAndTraffic(about)}, but less than its share: ${detectionSentence(about.detection, about.facts)}`,
      title: is('slow'),
      cause: ({ name, detection }) =>
        say`${name} answers much slower than the others, so it gets only ${share(detection.share)} of its normal traffic`,
      advice: about => ['Look at its host and its data.', whyCommand(about)],
    },
  }),
  ...typesOf<CaseWith<'drain'>>('server')({
    drained: {
      level: 'intended',
      sentence: about => {
        const { sessions, silent, server, addresses } = about.drain
        const left =
          addresses && about.server === undefined
            ? addressUseText(addresses)
            : count(sessions, 'open session')
        if (isOff(about))
          return say`${wasDrained(about)} and is off; to undo: ${shell`muster drain --undo ${server}`}`
        return say`${wasDrained(about)}: ${left}${ifKnown`, no response from ${silent}`}; to undo: ${shell`muster drain --undo ${server}`}`
      },
      cause: ({ name, drain }) =>
        say`${name} was drained by ${drain.by}${ifKnown`: ${quoteLine(drain.reason)}`}`,
      advice: ({ drain }) => [
        'Take a server back.',
        drain.pool === undefined
          ? shell`muster drain --undo ${drain.server}`
          : shell`muster drain --undo ${drain.server} --pool ${drain.pool}`,
      ],
    },
    'drain-held-back': {
      level: 'error',
      sentence: about =>
        say`${wasDrained(about)}, but still gets traffic, because ${poolText(about.facts, about.drain.heldBack)} has no other live server`,
      title: is('drained, but still needed'),
      advice: () => ['Start another server.'],
    },
  }),
  ...typesOf<Case & { readonly refusal: NonNullable<ReturnType<typeof refusedDrain>> }>('server')({
    'below-minimum': {
      level: 'info',
      sentence: about => {
        const { actor, at, why } = about.refusal
        return say`${nameAndTraffic(about)}: a drain by ${actor} was refused ${ago(about, at)}: ${toSentence(why as CodedMessage)}`
      },
    },
  }),
  ...typesOf<Case & { readonly drift: NonNullable<ServerFacts['drift']> }>('server')({
    // A server whose change stays has the alert `changed-by-hand`.
    'server-drift': {
      level: 'info',
      sentence: about =>
        say`${nameAndTraffic(about)}: somebody changed it in HAProxy by hand ${age(about.drift.agoMs)} ago, ${about.drift.outcome}`,
    },
  }),
}

function wasDrained(about: CaseWith<'drain'>): string {
  const { by, since, reason } = about.drain
  return say`${about.name} was drained by ${by} ${ago(about, since)}${ifKnown` (${quoteLine(reason)})`}`
}

/**
 * Explains why a server is an outlier. On the server's balancer, it uses the details of the detection.
 * Other nodes lack these details, so they use `server.reason`.
 */
function outlierSentence(about: ServerCase): string {
  const { detection, server, service } = about
  const fault =
    detection === undefined
      ? say`${nameAndTraffic(about)}: ${server.reason}`
      : detectionSentence(detection, about.facts)
  return say`${fault}${ifKnown`; ${service?.name} ${service?.replacement}`}`
}

function silence(about: DetectionCase<'silent pool'>): string {
  const { detection } = about
  const pool = about.facts.pools.find(
    ({ name, balancer }) => name === detection.pool && balancer === about.facts.node,
  )
  const remedy = pool?.hasLimit
    ? ''
    : '. Against overload, set scale.concurrency of the service, or max_connections of the pool'
  return `${detectionSentence(detection, about.facts)}${remedy}`
}
