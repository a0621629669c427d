import { formatCount } from '../../base/tools/index.ts'
import type { LoadStats, ActStats } from '../../load/index.ts'
import { formatTable } from '../output/table.ts'
import type { DemoOptions } from './options.ts'

/**
 * The result of one act, which is a step of `muster demo --check` such as adding, stopping or killing a
 * server.
 */
export interface ActResult {
  readonly name: string
  readonly kill: boolean
  /**
   * The milliseconds until the traffic adjusted to the change. Undefined if it never did, in which case
   * `problem` says why.
   */
  readonly followedMs: number | undefined
  readonly problem?: string
}

/**
 * Formats a table that shows, for each act, how quickly the traffic adjusted and what happened to the
 * requests sent during the act.
 */
export function formatActTable(acts: readonly ActResult[], stats: LoadStats): string {
  const head = ['ACT', 'FOLLOWED MS', 'REQUESTS', 'LOST', 'DOUBLED', 'UNKNOWN', 'P99 MS', 'MAX MS']
  const rows = stats.acts.map(window => {
    const act = acts.find(candidate => candidate.name === window.name)
    return formatActRow(window, act === undefined ? '-' : (act.followedMs?.toFixed(0) ?? 'never'))
  })
  return formatTable([head, ...rows, formatActRow(stats, '-')])
}

/**
 * Returns the results of all acts as an object for JSON output. An act's `followedMs` is null if the
 * traffic never adjusted to the change. The list also has entries for periods without an act, such as
 * `after`, and those entries have no `followedMs`.
 */
export function buildActsJson(
  acts: readonly ActResult[],
  { acts: actStats, failures, ...stats }: LoadStats,
  failureReasons: readonly string[],
): object {
  const results = new Map(
    acts.map(({ name, followedMs = null, problem }) => [
      name,
      { followedMs, ...(problem === undefined ? {} : { problem }) },
    ]),
  )
  const { sent, lost, doubled, unknown, latencies } = stats
  return {
    passed: failureReasons.length === 0,
    objections: failureReasons,
    acts: actStats.map(act => ({ ...pickCounts(act), ...results.get(act.name) })),
    total: { sent, lost, doubled, unknown, latencies },
    failures,
  }
}

function pickCounts({ name, sent, lost, doubled, unknown, latencies }: ActStats): object {
  return { name, sent, lost, doubled, unknown, latencies }
}

function formatActRow(window: ActStats, followedMsText: string): string[] {
  const { name, sent, lost, doubled, unknown, latencies } = window
  const counts = [sent, lost, doubled, unknown].map(String)
  return [name, followedMsText, ...counts, latencies.p99Ms.toFixed(0), latencies.maxMs.toFixed(0)]
}

/**
 * Returns the reasons why the check failed, or an empty list if it passed. Lost requests normally fail
 * the check. The exception is an act that kills a process while the `classic` template is in use,
 * because that template doesn't retry requests.
 */
export function listCheckFailures(
  acts: readonly ActResult[],
  stats: LoadStats,
  options: Pick<DemoOptions, 'template'> & { readonly ranForMs: number; readonly rateMin: number },
): string[] {
  const found: string[] = []
  for (const act of acts) {
    if (act.followedMs === undefined)
      found.push(`${act.name}: ${act.problem ?? 'traffic did not follow'}`)
  }
  const excused = new Set(
    options.template === 'classic' ? acts.filter(act => act.kill).map(act => act.name) : [],
  )
  const lost = stats.acts
    .filter(window => !excused.has(window.name))
    .reduce((sum, window) => sum + window.lost, 0)
  if (lost > 0) found.push(`${lost} requests were lost`)
  if (stats.doubled > 0) found.push(`${stats.doubled} POSTs ran more than once`)
  if (stats.unknown > stats.postsAtKills) {
    found.push(
      `${stats.unknown} POSTs have an unknown outcome, but only ${stats.postsAtKills} were in flight when servers were killed`,
    )
  }
  if (stats.posts === 0)
    found.push('no POST was sent, so the check cannot tell whether requests run twice')
  const rate = (stats.sent * 1000) / options.ranForMs
  if (rate < options.rateMin)
    found.push(
      `only ${rate.toFixed(0)} requests a second were sent, but the check requires ${options.rateMin}`,
    )
  return found
}

/** Returns the demo's last line, which accounts for every request. */
export function describeResult(
  stats: Pick<LoadStats, 'sent' | 'lost' | 'doubled' | 'unknown'>,
): string {
  const { sent, lost, doubled, unknown } = stats
  const counts = [
    `${sent - lost - unknown} answered`,
    lost > 0 && `${lost} lost`,
    unknown > 0 &&
      `${formatCount(unknown, 'POST')} failed with ${unknown === 1 ? 'its' : 'their'} host`,
    `${doubled} ran twice`,
  ]
  return `${sent} requests: ${counts.filter(Boolean).join(', ')}.`
}
