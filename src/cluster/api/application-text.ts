/** Describes an application in the same way for the dashboard and for `muster status`. */
import { formatAge, formatDuration } from '../../base/tools/format.ts'
import type {
  RecentCounts,
  ReportDeploy,
  RequestCounts,
  ScheduleReport,
  VolumeReport,
} from './responses/index.ts'

/** The ID of a release without services, which stops or removes an application. */
const EMPTY_RELEASE = /^0+$/

/**
 * Adds up the recent request counts of the given pools. Percentiles can't be added, so the response
 * times are taken from the slowest pool.
 * @returns undefined if `recent` is undefined or `pools` is empty
 */
export function sumRequestCounts(
  recent: RecentCounts | undefined,
  pools: readonly string[],
): RequestCounts | undefined {
  if (recent === undefined || pools.length === 0) return undefined
  const all = Object.entries(recent.pools).flatMap(([name, counts]) =>
    pools.includes(name) ? counts : [],
  )
  const sum = (part: 'requests' | 'failed' | 'clientErrors') =>
    all.reduce((total, counts) => total + counts[part], 0)
  const [times] = all.flatMap(counts => counts.times ?? []).sort((a, b) => b.p95Ms - a.p95Ms)
  return { requests: sum('requests'), failed: sum('failed'), clientErrors: sum('clientErrors'), times }
}

/**
 * Returns a title for a deploy, which is its commit's subject, or the release's name if there is no
 * subject.
 */
export function formatDeployTitle({ subject, release, keepsDatabases }: ReportDeploy): string {
  if (EMPTY_RELEASE.test(release)) return subject || 'No services'
  return `${keepsDatabases ? 'Rollback to: ' : ''}${subject || release}`
}

export function formatDeployOutcome({ outcome, buildLines }: ReportDeploy): string {
  return outcome === 'running' && buildLines ? 'building' : outcome
}

/** Describes where a deploy came from, for example `3f9c2a7 by anna, 2 h ago`. */
export function formatDeployOrigin(
  { commit, release, user, atMs }: ReportDeploy,
  nowMs: number,
): string {
  const origin = `by ${user}, ${formatAge(nowMs - atMs)} ago`
  return commit === undefined && EMPTY_RELEASE.test(release) ? origin : `${commit ?? release} ${origin}`
}

/** Describes a scheduled job's last run, for example `done on web-1 2 h ago, took 40 s`. */
export function lastRunText({ last }: ScheduleReport, nowMs: number): string {
  if (last === undefined) return 'none recorded'
  const { state, host, startMs, endMs, result } = last
  const age = formatAge(nowMs - startMs)
  if (state === 'running') return `running on ${host} for ${age}`
  const took = endMs === undefined ? '' : `, took ${formatDuration(Math.max(0, endMs - startMs))}`
  return `${state} on ${host} ${age} ago${took}${result ? `: ${result}` : ''}`
}

/** Describes when a scheduled job runs next, for example `2026-11-21 03:00 UTC, in 7 h`. */
export function nextRunText({ nextMs }: ScheduleReport, nowMs: number): string {
  if (nextMs === undefined) return 'none'
  const time = new Date(nextMs).toISOString().slice(0, 19).replace('T', ' ').replace(/:00$/, '')
  return `${time} UTC, ${nextMs < nowMs ? `${formatAge(nowMs - nextMs)} late` : `in ${formatAge(nextMs - nowMs)}`}`
}

/**
 * Describes the age and location of a volume's latest backups, for example `3 min ago on another host, verified 2 d ago`.
 */
export function backupText(
  { snapshotMs, copyMs, offsiteMs, verifiedMs }: VolumeReport,
  nowMs: number,
): string {
  const describeCopy = (ms: number | undefined, place: string) =>
    ms ? [`${formatAge(Math.max(0, nowMs - ms))} ago ${place}`] : []
  const copies = [
    ...describeCopy(copyMs, 'on another host'),
    ...describeCopy(offsiteMs, 'in backup.repository'),
  ]
  const best = copies.length > 0 ? copies : describeCopy(snapshotMs, 'on its own host only')
  const verified = verifiedMs
    ? `verified ${formatAge(Math.max(0, nowMs - verifiedMs))} ago`
    : 'not verified'
  return best.length > 0 ? [...best, verified].join(', ') : 'none'
}
