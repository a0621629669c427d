/** Diagnoses of a service and its process. */
import {
  type Advice,
  age,
  count,
  ifKnown,
  is,
  quoteLine,
  say,
  shell,
  type Title,
} from '../../../../base/tools/index.ts'
import { type CaseWith, isWithinStartTime, type Named, RECENT_MS } from '../cases.ts'
import type { EnvironmentDifference } from '../environments.ts'
import { nameAndTraffic, trafficState, typesOf } from './parts.ts'

type ServiceCase = CaseWith<'service'>

/** After a service has been ready for this long, its alert no longer says "keeps crashing". */
const STABLE_MS = 30_000

const KEEPS_CRASHING: Title = { present: ['keeps crashing', 'keep crashing'], past: 'kept crashing' }

export const SERVICE_ALERTS = typesOf<ServiceCase>('service')({
  running: {
    level: 'ok',
    sentence: ({ name, service, facts }) => {
      const since = say`for ${age(service.stateAgeMs)}${ifKnown` (pid ${service.pid})`}`
      if (service.pool === undefined) return say`${name} has been running ${since}; it serves no pool`
      const unconfirmed = ifKnown`; no balancer (${facts.cluster.balancers}) has confirmed that it has this server`
      return say`${name} has been ready ${since} and is announced for pool ${service.pool}${unconfirmed}`
    },
  },
  restarted: { level: 'info', sentence: about => say`${theService(about)} ${restartText(about)}` },
  replaced: {
    level: 'info',
    sentence: ({ service }) => say`${service.name} on ${service.node} ${service.replacement}`,
  },
  'too-large': {
    level: 'error',
    sentence: tooLargeSentence,
    title: {
      present: ['has a mem_limit that is too low', 'have a mem_limit that is too low'],
      past: 'had a mem_limit that was too low',
    },
    cause: tooLargeSentence,
    advice: ({ service }) => [say`Raise mem_limit in muster.yaml on ${service.node}.`, 'muster apply'],
  },
  crashed: {
    level: 'error',
    sentence: about => crashedSentence(about),
    title: about =>
      failureTitle(about) ??
      (about.service.restarts >= 2 ? KEEPS_CRASHING : { present: 'crashed', past: 'crashed' }),
    cause: crashCause,
    advice: crashAdvice,
  },
  'crash-loop': {
    level: 'error',
    sentence: about =>
      crashedSentence(about, say`. This alert ends after ${age(RECENT_MS)} without a crash`),
    title: about =>
      about.service.stateAgeMs >= STABLE_MS
        ? { ...is('up again after many crashes'), past: KEEPS_CRASHING.past }
        : (failureTitle(about) ?? KEEPS_CRASHING),
    cause: crashCause,
    advice: crashAdvice,
  },
  quarantined: {
    level: 'error',
    sentence: about =>
      say`${theService(about)} was given up after ${count(about.service.restarts, 'restart')}${ifKnown`: ${about.service.reason}`}${lastOutput(about)}`,
    title: about => failureTitle(about) ?? { present: 'crashed too often', past: 'crashed too often' },
    cause: crashCause,
    advice: crashAdvice,
  },
  ended: {
    level: 'error',
    sentence: endedSentence,
    title: { present: ['has ended', 'have ended'], past: 'ended' },
    cause: crashCause,
    advice: crashAdvice,
  },
  done: { level: 'ok', sentence: endedSentence },
  'not-ready': {
    level: 'error',
    isSymptom: true,
    sentence: about => {
      const { probe, listens, port, stateAgeMs } = about.service
      const isLoopback = probe?.failure === 'refused' && listens?.includes(port ?? 0)
      const loopback = isLoopback
        ? say`; it listens on port ${port} only for this host, so let it listen on 0.0.0.0`
        : ''
      // Without a problem, the response has come after the service's reason, and does not explain it.
      const body = probe?.problem ? ifKnown`, body ${quoteLine(probe.body)}` : ''
      return say`${theService(about)} has run for ${age(stateAgeMs)} and is not ready${ifKnown`: ${whyNotReady(about)}`}${loopback}${body}${lastOutput(about)}`
    },
    title: about => is(isWithinStartTime(about) ? 'starting' : 'not ready'),
    cause: about =>
      say`${about.name} has run for ${age(about.service.stateAgeMs)} and is not ready${ifKnown`: ${whyNotReady(about)}`}`,
    advice: readTheLog,
  },
  'wrong-port': {
    level: 'error',
    sentence: about => {
      const { port, pid, listens } = about.service
      return say`${theService(about)} is configured for port ${port}, and its process (pid ${pid}) listens on port ${listens}`
    },
    title: {
      present: ['listens on the wrong port', 'listen on the wrong port'],
      past: 'listened on the wrong port',
    },
    cause: ({ name, service }) =>
      say`${name} listens on port ${service.listens}, but is configured for port ${service.port}`,
    advice: ({ service }) => [
      say`Correct the port in the application, or in muster.yaml on ${service.node}.`,
    ],
  },
  frozen: {
    level: 'error',
    sentence: about =>
      say`${nameAndTraffic(about)}: the process of ${serviceName(about)} (pid ${about.service.pid}) is stopped by a signal or a debugger; to continue it: ${shell`kill -CONT ${about.service.pid}`}`,
    title: is('frozen'),
    cause: ({ name }) => say`A signal or a debugger has stopped the process of ${name}`,
    advice: ({ service }) => [
      say`Continue the process, on ${service.node}.`,
      shell`kill -CONT ${service.pid}`,
    ],
  },
  stopping: {
    level: 'intended',
    sentence: about =>
      say`${theService(about)} is being drained and stopped${ifKnown` (${about.service.reason})`}${ifKnown`, ${count(about.server?.traffic?.sessions, 'session')} left`}`,
  },
  stopped: {
    // A service has this state before its start, and before a reboot while the host's servers still drain.
    level: about => (isWithinStartTime(about) || isHostDraining(about) ? 'intended' : 'error'),
    sentence: about =>
      say`${theService(about)} has been stopped for ${age(about.service.stateAgeMs)}${ifKnown`: ${about.service.reason}`}`,
    title: is('stopped'),
  },
})

export const ENVIRONMENT_ALERTS = typesOf<Named & EnvironmentDifference>('service')({
  'env-differs': {
    // Some variables are meant to differ, and Muster cannot know which.
    level: 'notice',
    sentence: ({ name, variables, groups }) =>
      say`${name} runs with different values of ${variables}: ${groups.map(hosts => say`one set on ${hosts}`)}. If they should be equal, correct env or env_file, then run: ${shell`muster restart ${name} --all-hosts`}`,
  },
})

/** Returns for example `web-2 is not in pool web: its service app`. */
function theService(about: ServiceCase): string {
  return say`${nameAndTraffic(about)}: ${serviceName(about)}`
}

function isHostDraining({ member }: ServiceCase): boolean {
  if (member === undefined) return false
  return member.status === 'leaving' || member.endpoints.some(({ state }) => state === 'draining')
}

function serviceName({ name, service }: ServiceCase): string {
  return service.name === name ? 'the service' : say`its service ${service.name}`
}

function lastOutput({ service }: ServiceCase): string {
  return ifKnown`; its last output: ${quoteLine(service.lastLine)}`
}

/**
 * Says that a service has ended and is not restarted. The setting `restart` is not always the cause:
 * Muster also does not restart a job that may have succeeded, but whose exit status is unknown.
 */
function endedSentence(about: ServiceCase): string {
  const { name, pool, reason, stateAgeMs } = about.service
  const subject = pool === undefined ? say`${name}` : theService(about)
  const host = about.member?.name === about.facts.node ? undefined : about.member?.name
  return say`${subject} ended ${age(stateAgeMs)} ago${ifKnown`: ${reason}`}; it is not started again by itself. To start it: ${shell`muster restart ${name}`}${host ? shell` --on ${host}` : ''}`
}

/** Begins with the crash, even if the service runs again. "takes traffic" would read like good news. */
function crashedSentence(about: ServiceCase, remark = ''): string {
  const { name, node } = about.service
  const [, command] = crashAdvice(about)
  const log = isKilledSilently(about) ? say`the system's log, on ${node}` : 'its log'
  return say`service ${name} on ${node} ${restartText(about)}${ifKnown`; it ${trafficState(about)}`}${remark}. To read ${log}: ${command}`
}

function restartText(about: ServiceCase): string {
  const { state, failure, reason, stateAgeMs, restarts } = about.service
  const soFar = ifKnown`, ${count(restarts || undefined, 'restart')} so far`
  if (state === 'backoff')
    return say`ended ${age(stateAgeMs)} ago and will be started again${ifKnown`: ${reason}`}${soFar}${lastOutput(about)}`
  const pause = about.server?.why === 'ejected-flapping' ? ifKnown` (${about.server.reason})` : ''
  const notReady = state === 'ready' ? '' : '; it is not ready yet'
  return say`ended and was started again ${age(stateAgeMs)} ago${ifKnown`: ${failure}`}${soFar}${pause}${notReady}`
}

function tooLargeSentence({ service }: ServiceCase): string {
  return say`${service.name} on ${service.node} ${service.tooLarge}`
}

function whyNotReady({ service }: ServiceCase): string | undefined {
  const { request, problem, failure, code = 0 } = service.probe ?? {}
  if (problem === undefined) return service.reason
  // If the request is to blame, the service's own reason names the setting.
  if (code >= 400 && code < 500 && service.reason !== undefined) return service.reason
  return failure === 'refused' ? problem : `${request} ${problem}`
}

/** Returns a specific title if the service ran out of memory, or did not get ready in time. */
function failureTitle({ service }: ServiceCase): Title | undefined {
  if (service.failureCode === 'out-of-memory')
    return { present: 'ran out of memory', past: 'ran out of memory' }
  if (service.failureCode !== 'ready-timeout') return undefined
  return { present: ['does not get ready', 'do not get ready'], past: 'did not get ready' }
}

function crashCause({ name, service }: ServiceCase): string {
  return (
    ifKnown`The last error of ${name}: ${quoteLine(service.errorLine)}` ||
    say`Service ${service.name} on ${service.node} ended${ifKnown`: ${service.failure || service.reason}`}`
  )
}

/**
 * True if a signal has ended the service, and no line explains it. Older errors in its log would mislead.
 * The system's log has the usual senders: the kernel, systemd, earlyoom and sudo.
 */
function isKilledSilently({ service }: ServiceCase): boolean {
  return service.failureCode === 'killed' && service.errorLine === undefined
}

function crashAdvice(about: ServiceCase): Advice {
  if (!isKilledSilently(about)) return readTheLog(about)
  return [say`Read the system's log, on ${about.service.node}.`, 'sudo journalctl -e']
}

function readTheLog({ service }: ServiceCase): Advice {
  return ['Read the log.', shell`muster logs ${service.name} --all-hosts`]
}
