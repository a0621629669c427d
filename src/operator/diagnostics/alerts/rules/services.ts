/** Alerts about a service and its process. */
import {
  age,
  type AlertTypes,
  count,
  ifKnown,
  type NextStep,
  quoteLine,
  say,
  shell,
  NORMAL_START_MS,
} from '../../../../base/tools/index.ts'
import {
  type Case,
  type CaseWith,
  hasOtherReadyInstance,
  isWithinNormalStartDuration,
  RECENT_MS,
} from '../cases.ts'
import type { EnvironmentDifference } from '../environments.ts'
import { findReplicasForInstance } from '../replicas.ts'
import { nameAndRotationText, subjectName, describeRotationState } from './message-fragments.ts'

type ServiceCase = CaseWith<'service'>

export type ServiceAlert =
  | (ServiceCase & {
      readonly code:
        | 'crashed'
        | 'exited'
        | 'frozen'
        | 'not-ready'
        | 'wrong-port'
        | 'memory-limit'
        | 'replaced'
    })
  | (EnvironmentDifference & { readonly code: 'env-differs' })

/** After this many restarts, a service is reported as crashing repeatedly. */
const CRASHES_MIN = 2
/**
 * A single crash remains a warning until the service has been ready for this long, because it could
 * crash again right away.
 */
const SETTLE_MS = 5_000
const RECOVERY_PERIOD_MS_MIN = 30_000

const SERVICE = { topic: 'service', severity: 'warning', subject: subjectName } as const

export const SERVICE_ALERTS: AlertTypes<ServiceAlert> = {
  crashed: {
    ...SERVICE,
    severity: about => (hasRecovered(about) ? 'info' : 'warning'),
    summary: about => formatServiceSummary(about, crashSummaryText(about)),
    description: about => {
      const { name, node, state } = about.service
      const isLoop = state === 'ready' && keepsCrashing(about)
      const end = isLoop
        ? say`. This alert clears after ${age(computeRecoveryPeriodMs(about))} without a crash`
        : ''
      return say`service ${name} on ${node} ${restartText(about)}${ifKnown`; it ${describeRotationState(about)}`}${end}`
    },
    next: about =>
      isKilledSilently(about)
        ? [say`To read the system log, run this on ${about.service.node}`, 'sudo journalctl -e']
        : suggestReadingLog(about),
  },
  exited: {
    ...SERVICE,
    summary: about => formatServiceSummary(about, 'is not running'),
    description: notRunningText,
    next: ({ service, facts }) => [
      "Check the service's log. To start the service",
      shell`muster restart ${service.name}` +
        (service.node === facts.node ? '' : shell` --on ${service.node}`),
    ],
  },
  frozen: {
    ...SERVICE,
    summary: about => formatServiceSummary(about, 'is frozen'),
    description: about =>
      say`${nameAndRotationText(about)}: the process of ${serviceName(about)} (pid ${about.service.pid}) was suspended by a signal or a debugger`,
    next: ({ service }) => [
      say`To resume it, run this on ${service.node}`,
      shell`kill -CONT ${service.pid}`,
    ],
  },
  'not-ready': {
    ...SERVICE,
    forMs: NORMAL_START_MS,
    summary: about => formatServiceSummary(about, 'is not ready'),
    description: about => {
      const { probe, stateAgeMs } = about.service
      // Quote the response body only if the probe failed. If the probe passed, the service has
      // recovered since it was reported as not ready, so the body doesn't explain the problem.
      const body = probe?.problem ? ifKnown`, body ${quoteLine(probe.body)}` : ''
      return say`${serverAndServiceText(about)} has been running for ${age(stateAgeMs)}, but is not ready${ifKnown`: ${explainNotReady(about)}`}${body}${lastOutputSuffix(about)}`
    },
    next: about => {
      const { probe, listens, port = 0 } = about.service
      return probe?.failure === 'refused' && listens?.includes(port)
        ? say`The service only accepts local connections on port ${port}. Make it listen on 0.0.0.0`
        : suggestReadingLog(about)
    },
  },
  'wrong-port': {
    ...SERVICE,
    summary: about => formatServiceSummary(about, 'is listening on the wrong port'),
    description: about => {
      const { port, pid, listens } = about.service
      return say`${serverAndServiceText(about)} is configured for port ${port}, but its process (pid ${pid}) listens on port ${listens}`
    },
    next: 'Correct the port in the application, or in muster.yaml',
  },
  'memory-limit': {
    ...SERVICE,
    summary: about => formatServiceSummary(about, 'needs more than its mem_limit'),
    description: ({ service }) => say`${service.name} on ${service.node} ${service.tooLarge}`,
    next: suggestReadingLog,
  },
  replaced: {
    ...SERVICE,
    severity: 'info',
    summary: about => formatServiceSummary(about, 'is being replaced'),
    description: ({ service }) => say`${service.name} on ${service.node} ${service.replacement}`,
    next: suggestReadingLog,
  },
  'env-differs': {
    topic: 'service',
    // Only informational, because some environment variables are meant to differ and Muster can't know
    // which.
    severity: 'info',
    subject: ({ name }) => name,
    summary: ({ name }) => say`${name} has environment variables that differ between hosts`,
    description: ({ name, variables, groups }) =>
      say`${name} runs with different values of ${variables}: ${groups.map(hosts => say`one set on ${hosts}`)}`,
    next: ({ name }) => [
      'If the values should be the same, correct env or env_file, then run',
      shell`muster restart ${name} --all-hosts`,
    ],
  },
}

export function evaluateServiceRule(about: ServiceCase): ServiceAlert | undefined {
  const code = chooseServiceAlertCode(about)
  return code && { ...about, code }
}

function chooseServiceAlertCode(about: ServiceCase) {
  const { state, failure, failureCode, pool, isFrozen, stateAgeMs, ...service } = about.service
  if (state === 'quarantined') return 'exited'
  // A service without a pool is allowed to exit, as long as it didn't fail.
  if (state === 'exited') return (failureCode ?? pool) === undefined ? undefined : 'exited'
  if (state === 'stopped') return isStoppedOnPurpose(about) ? undefined : 'exited'
  if (isFrozen) return 'frozen'
  if (state === 'backoff' || (state === 'starting' && failure !== undefined)) return 'crashed'
  if (isOnWrongPort(about)) return 'wrong-port'
  if (state === 'starting') return isPlannedStart(about) ? undefined : 'not-ready'
  if (state !== 'ready') return undefined
  if (service.tooLarge !== undefined) return 'memory-limit'
  if (service.restarts > 0 && stateAgeMs <= RECENT_MS) return 'crashed'
  return service.replacement === undefined ? undefined : 'replaced'
}

function keepsCrashing(about: ServiceCase): boolean {
  const { restarts, state, stateAgeMs } = about.service
  return restarts >= CRASHES_MIN && (state !== 'ready' || stateAgeMs < computeRecoveryPeriodMs(about))
}

/**
 * Returns how long a service must stay ready before its crash loop is considered over. The longer the
 * service ran before it crashed, the longer this period is.
 */
function computeRecoveryPeriodMs({ service: { ranMs = RECENT_MS } }: ServiceCase): number {
  return Math.min(RECENT_MS, Math.max(RECOVERY_PERIOD_MS_MIN, 3 * ranMs))
}

function hasRecovered(about: ServiceCase): boolean {
  const { state, failure, failureCode, stateAgeMs } = about.service
  if (failureCode === 'out-of-memory') return false // Restarting doesn't remove the cause.
  return (
    state === 'ready' && !keepsCrashing(about) && (failure === undefined || stateAgeMs >= SETTLE_MS)
  )
}

/**
 * Returns true if it is normal for the service to be in the `stopped` state: it hasn't started yet, its
 * host is draining its servers before a reboot, or it is a replica of a service with `scale`.
 */
function isStoppedOnPurpose(about: ServiceCase): boolean {
  const { status, endpoints = [] } = about.member ?? {}
  const isHostDraining = status === 'leaving' || endpoints.some(({ state }) => state === 'draining')
  return (
    isWithinNormalStartDuration(about) || isHostDraining || findReplicasForInstance(about) !== undefined
  )
}

/**
 * Returns true if the instance is starting as part of normal scaling or of a replacement. A replica
 * that takes longer than usual to start still counts, as long as another replica is serving.
 */
function isPlannedStart(about: Case): boolean {
  const replicas = findReplicasForInstance(about)
  if (replicas === undefined) return hasOtherReadyInstance(about) && isWithinNormalStartDuration(about)
  return replicas.serving > 0 || isWithinNormalStartDuration(about)
}

function isOnWrongPort({ service }: Case): boolean {
  if (service?.state !== 'starting' || service.port === undefined) return false
  // A process that isn't listening on any port yet is still starting.
  return service.listens?.[0] !== undefined && !service.listens.includes(service.port)
}

function formatServiceSummary({ service }: ServiceCase, words: string): string {
  return say`${service.name} ${words} on ${service.node}`
}

function crashSummaryText(about: ServiceCase): string {
  const { failureCode } = about.service
  if (failureCode === 'out-of-memory') return 'ran out of memory'
  if (failureCode === 'ready-timeout') return 'did not become ready'
  return keepsCrashing(about) ? 'keeps crashing' : 'crashed'
}

/**
 * Returns the beginning of a description that names the server and its service, such as
 * `web-2 is not in pool web: its service app`.
 */
export function serverAndServiceText(about: ServiceCase): string {
  return say`${nameAndRotationText(about)}: ${serviceName(about)}`
}

function serviceName({ name, service }: ServiceCase): string {
  return service.name === name ? 'the service' : say`its service ${service.name}`
}

function lastOutputSuffix({ service }: ServiceCase): string {
  return ifKnown`; its last output: ${quoteLine(service.lastLine)}`
}

/**
 * Describes a service that is not running. The message doesn't name the `restart` setting as the cause,
 * because there is another possible cause: Muster doesn't restart a job that exited with an unknown
 * status, since the job may have succeeded.
 */
export function notRunningText(about: ServiceCase): string {
  const { name, state, pool, reason, restarts, stateAgeMs } = about.service
  if (state === 'quarantined')
    return say`${serverAndServiceText(about)} was quarantined after ${count(restarts, 'restart')}${ifKnown`: ${reason}`}${lastOutputSuffix(about)}`
  if (state === 'stopped')
    return say`${serverAndServiceText(about)} has been stopped for ${age(stateAgeMs)}${ifKnown`: ${reason}`}`
  return say`${pool === undefined ? name : serverAndServiceText(about)} exited ${age(stateAgeMs)} ago${ifKnown`: ${reason}`}; it will not be restarted automatically`
}

function restartText(about: ServiceCase): string {
  const { state, failure, reason, stateAgeMs, restarts } = about.service
  const soFar = ifKnown`, ${count(restarts || undefined, 'restart')} so far`
  if (state === 'backoff')
    return say`exited ${age(stateAgeMs)} ago and will be restarted${ifKnown`: ${reason}`}${soFar}${lastOutputSuffix(about)}`
  const pause = about.server?.why === 'ejected-flapping' ? ifKnown` (${about.server.reason})` : ''
  const notReady = state === 'ready' ? '' : '; it is not ready yet'
  return say`exited and was restarted ${age(stateAgeMs)} ago${ifKnown`: ${failure}`}${soFar}${pause}${notReady}`
}

function explainNotReady({ service }: ServiceCase): string | undefined {
  const { request, problem, failure, code = 0 } = service.probe ?? {}
  if (problem === undefined) return service.reason
  // For a 4xx response the probe's request is probably wrong, so prefer the service's reason, which
  // names the setting to fix.
  if (code >= 400 && code < 500 && service.reason !== undefined) return service.reason
  return failure === 'refused' ? problem : `${request} ${problem}`
}

/**
 * Returns true if the service was killed by a signal and logged no error that explains it. Older errors
 * in its log would be misleading in that case. The usual senders of such signals (the kernel, systemd,
 * earlyoom and sudo) write to the system log instead.
 */
function isKilledSilently({ service }: ServiceCase): boolean {
  return service.failureCode === 'killed' && service.errorLine === undefined
}

function suggestReadingLog({ service }: ServiceCase): NextStep {
  return ['To read its log', shell`muster logs ${service.name} --all-hosts`]
}
