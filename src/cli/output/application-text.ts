/**
 * Formats the output of `muster status NAME`, which should fit on one screen for a typical application.
 */
import {
  type ApplicationStatus,
  formatDeployOrigin,
  formatDeployOutcome,
  formatDeployTitle,
  lastRunText,
  nextRunText,
  type ReportDeploy,
  type ReportService,
  type RequestCounts,
  type ScheduleReport,
} from '../../cluster/api/index.ts'
import { formatNumber, printable } from '../../base/tools/index.ts'
import type { VolumeList } from '../../replicas/applications/responses.ts'
import { alertsText, headlineText } from './alerts-text.ts'
import { volumesText } from './data-text.ts'
import { formatTable } from './table.ts'

const DEPLOYS_SHOWN = 4

/**
 * Formats the status of an application.
 * @param visitsTable an already formatted table. If it isn't empty, it is shown instead of the plain list of
 *   domains.
 */
export function applicationText(
  application: ApplicationStatus,
  nowMs: number,
  volumeList?: VolumeList,
  visitsTable = '',
): string {
  const { summary, alerts, domains, active, recent, services, deploys, backups = [] } = application
  const variables = [...new Set(services.flatMap(service => service.variables))]
  const longRunning = services.filter(({ schedule }) => schedule === undefined)
  const schedules = services.flatMap(({ name, schedule }) =>
    schedule ? { ...schedule, service: name } : [],
  )
  const facts = [
    ['domains', visitsTable ? '' : domains.join(' ')],
    [
      'release',
      active ? `${formatDeployTitle(active)} (${formatDeployOrigin(active, nowMs)})` : 'none yet',
    ],
    ['requests', recent ? formatRequestCounts(recent) : ''],
    ['environment', variables.join(' ')],
  ]
  const parts = [
    headlineText(summary),
    alertsText(alerts, nowMs),
    // Show this hint even without an alert, because a bug in a single page, such as a broken form,
    // fails too few requests to raise one.
    recent?.failed && 'To see which requests failed, and why, run: muster why',
    visitsTable,
    formatTable(facts.filter(([, text]) => text !== '')),
    longRunning.length > 0 &&
      formatTable([['SERVICE', 'REPLICAS', 'HOSTS'], ...longRunning.flatMap(formatServiceRows)]),
    schedules.length > 0 && schedulesText(schedules, nowMs),
    volumeList?.volumes.length && volumesText(volumeList, { backups, nowMs }),
    deploysText(deploys.slice(0, DEPLOYS_SHOWN), nowMs),
  ]
  return parts.filter(Boolean).join('\n\n')
}

export function schedulesText(schedules: readonly ScheduleReport[], nowMs: number): string {
  const rows = schedules.map(each => [each.service, nextRunText(each, nowMs), lastRunText(each, nowMs)])
  return formatTable([['SCHEDULED', 'NEXT RUN', 'LAST RUN'], ...rows])
}

function formatRequestCounts({ requests, failed, clientErrors, times }: RequestCounts): string {
  const [all, bad, refused] = [requests, failed, clientErrors].map(formatNumber)
  const speed =
    times && `; median ${Math.ceil(times.medianMs)} ms, 95% within ${Math.ceil(times.p95Ms)} ms`
  return `${all} in 5 min, ${bad} failed, ${refused} got a 4xx${speed ?? ''}`
}

/** Returns the table rows for a service. Replicas with the same state and the same note share a row. */
function formatServiceRows({ name, replicas }: ReportService): string[][] {
  if (replicas.length === 0) return [[name, 'none', '-']]
  return [...Map.groupBy(replicas, ({ state, note }) => `${state} ${note}`).values()].map(alike => {
    const hosts = [...Map.groupBy(alike, ({ host }) => host)].map(([host, { length }]) =>
      length === 1 ? host : `${host} (${length})`,
    )
    const { state, note } = alike[0] ?? {}
    return [name, `${alike.length} ${state}`, `${hosts.join(', ')}${note ? `: ${note}` : ''}`]
  })
}

function deploysText(deploys: readonly ReportDeploy[], nowMs: number): string {
  const rows = deploys.map(deploy => [
    formatDeployOutcome(deploy),
    formatDeployOrigin(deploy, nowMs),
    formatDeployTitle(deploy),
  ])
  const lines = formatTable([['DEPLOY', 'COMMIT', 'SUBJECT'], ...rows]).split('\n')
  const reasons = [undefined, ...deploys.map(({ reason }) => reason)]
  return lines
    .map((line, index) => (reasons[index] ? `${line}\n  ${printable(reasons[index])}` : line))
    .join('\n')
}
