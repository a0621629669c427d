import type { FailureList } from '../../cluster/api/index.ts'
import { formatAge, formatCount, printable } from '../../base/tools/index.ts'
import { formatTable } from './table.ts'

/** Says how many requests have failed. */
export function formatFailuresTitle({ failed, fromMs, untilMs }: FailureList): string {
  return `${formatCount(failed, 'request')} failed in the last ${formatAge(untilMs - fromMs)}`
}

/**
 * Formats up to `rowsMax` failed requests as a table, followed by notes about requests that the table
 * doesn't show.
 */
export function formatFailedRequests(
  { requests, untilMs, missing, notes, failed }: FailureList,
  rowsMax: number,
): string[] {
  const shown = requests.slice(0, rowsMax)
  const rows = shown.map(({ count, status, method, path, server, lastMs, what }) => [
    `${count}×`,
    String(status ?? '-'),
    path === '*' ? 'other paths' : `${method} ${path}`,
    server ?? '-',
    `${formatAge(untilMs - lastMs)} ago`,
    what,
  ])
  const others = failed - shown.reduce((sum, { count }) => sum + count, 0)
  return [
    ...(rows.length === 0 ? [] : formatTable(rows).split('\n')),
    ...(others > 0 && rows.length > 0 ? [`and ${others} more`] : []),
    ...missing.map(({ name, why }) => printable(`This list doesn't include ${name}, which ${why}.`)),
    ...notes.map(printable),
  ]
}

/**
 * Formats the slowest paths as a table with a title. Returns no lines if there were no slow responses.
 */
export function formatSlowRequests(
  { slow = [], fromMs, untilMs }: FailureList,
  rowsMax: number,
): string[] {
  if (slow.length === 0) return []
  const rows = slow
    .slice(0, rowsMax)
    .map(({ count, method, path, meanMs, maxMs }) => [
      `${count}×`,
      `${method} ${path}`,
      `mean ${meanMs} ms`,
      `longest ${maxMs} ms`,
    ])
  return [
    `The slowest responses in the last ${formatAge(untilMs - fromMs)}:`,
    ...formatTable(rows).split('\n'),
  ]
}
