/** The alert for failed or missed scheduled runs, and the messages that describe how a run ended. */
import {
  type AlertTypes,
  ifKnown,
  quoteLine,
  say,
  createSentenceFormatter,
  shell,
  NORMAL_START_MS,
  utc,
} from '../../base/tools/index.ts'
import {
  SERVICE_ALERT_FIELDS,
  SERVICE_REASONS,
  type ServiceMessage,
} from '../../host/supervisor/sentences.ts'
import type { FailedOrMissedRun } from './rule.ts'

export type ScheduleAlert = FailedOrMissedRun & {
  readonly code: 'run-failed'
  readonly service: string
}

const MISSES = {
  overlap: 'the previous run had not finished',
  missed: 'no host could start it. Its hosts were down or drained, or had missed a deploy',
}

export const SCHEDULE_ALERTS: AlertTypes<ScheduleAlert> = {
  'run-failed': {
    ...SERVICE_ALERT_FIELDS,
    severity: 'warning',
    forMs: NORMAL_START_MS, // Wait before alerting, because a host looks lost while its agent restarts.
    summary: ({ service, kind }) =>
      say`A run of ${service} ${kind === 'failed' ? 'failed' : 'was missed'}`,
    description: ({ service, kind, atMs, host, result, line }) =>
      kind === 'failed'
        ? say`a run of ${service} on ${host} failed at ${timeText(atMs)}: ${result}${ifKnown`. Its output: ${quoteLine(line)}`}`
        : say`${service} did not run at ${timeText(atMs)}, because ${MISSES[kind === 'overlap' ? kind : 'missed']}`,
    next: ({ service, kind }) =>
      kind === 'missed'
        ? ["Once one of the job's hosts is back, run the job manually", shell`muster run ${service}`]
        : [
            'This alert clears after the next successful run. To read the log',
            shell`muster logs ${service} --all-hosts`,
          ],
  },
}

export const toSentence = createSentenceFormatter<ServiceMessage>({ code: SERVICE_REASONS })

export function timeText(ms: number): string | undefined {
  return Number.isFinite(ms) ? utc(new Date(ms).toJSON()) : undefined
}
