import { type Clock, printable, systemClock } from '../../base/tools/index.ts'
import {
  type ActStats,
  KINDS,
  type KindStats,
  type LoadGenerator,
  type LoadStats,
  type ProcessLag,
} from '../../load/index.ts'
import { print, printJson, printMessage, type Format } from '../output/output.ts'
import { formatTable } from '../output/table.ts'

/** The result of one act of a scenario. */
export interface ActResult {
  readonly name: string
  /**
   * How many milliseconds the act needed to take effect. Undefined if it never did, in which case
   * `problem` says why.
   */
  readonly followedMs: number | undefined
  readonly problem?: string | undefined
}

/** The results of a run. */
export interface ProveResults {
  readonly stats: LoadStats
  readonly ownLag: ProcessLag
  /** The reasons why the run failed, as sentences. Empty if the run passed. */
  readonly objections: readonly string[]
  readonly notes: readonly string[]
  readonly acts?: readonly ActResult[]
  /** True if the run was interrupted, in which case the results are partial. */
  readonly interrupted: boolean
  /** Additional fields for the output of `-o json`. */
  readonly more?: object
}

const TABLE_HEADER = [
  'ACT',
  'KIND',
  'SENT',
  'GOOD',
  'LOST',
  'DOUBLED',
  'UNKNOWN',
  'P50 MS',
  'P99 MS',
  'SLOWEST MS',
]
/**
 * With at most this many acts, the table has one row for each combination of an act and a kind of
 * request. With more acts, it has a single row per act. The totals are always listed by kind.
 */
const ACTS_BY_KIND_MAX = 12
const LISTED_MAX = 200
const FRAME_MS = 500
const LINE_EVERY_MS = 5000

/**
 * Shows the request counts on standard error while the test runs. On a terminal, a single line is
 * updated in place. Otherwise, a new line is printed every `LINE_EVERY_MS`.
 */
export function showProgress(load: LoadGenerator, clock: Clock): Disposable {
  const onTerminal = process.stderr.isTTY === true
  const everyMs = onTerminal ? FRAME_MS : LINE_EVERY_MS
  const startedAtMs = clock.nowMs()
  const show = () => {
    const line = formatProgressLine(load.stats(), (clock.nowMs() - startedAtMs) / 1000)
    process.stderr.write(onTerminal ? `\r\u001b[K${line}` : `${line}\n`)
    timer = clock.after(everyMs, show)
  }
  let timer = clock.after(everyMs, show)
  return {
    [Symbol.dispose]() {
      timer.cancel()
      if (onTerminal) process.stderr.write('\r\u001b[K')
    },
  }
}

function formatProgressLine(
  { perSecond, sent, lost, doubled, unknown, inFlight, acts }: LoadStats,
  seconds: number,
): string {
  const counts = `${sent} sent, ${inFlight} in flight, ${lost} lost, ${doubled} doubled, ${unknown} unknown`
  return `${seconds.toFixed(0)} s  ${perSecond}/s  ${counts}  ${printable(acts.at(-1)?.name ?? '')}`
}

/** Prints the table on standard output, and the failures and the verdict on standard error. */
export function printFindings(findings: ProveResults, format: Format): void {
  const { stats, objections, notes } = findings
  if (format === 'json') printJson(toJsonReport(findings))
  else print(formatResultTable(stats, findings.acts))
  for (const failure of stats.failures.slice(0, LISTED_MAX)) printMessage(describeFailure(failure))
  if (stats.failures.length > LISTED_MAX)
    printMessage(`… and ${stats.failures.length - LISTED_MAX} more; -o json lists them`)
  for (const note of notes) printMessage(`note: ${printable(note)}`)
  // If `muster prove` itself couldn't send some requests, that accounts for one of the `objections`. If
  // it is the only one, the site isn't at fault, so the run is inconclusive rather than failed.
  const verdict = stats.unsent > 0 && objections.length === 1 ? 'not proved' : 'failed'
  for (const objection of objections) printMessage(`${verdict}: ${printable(objection)}`)
  if (objections.length > 0) return
  const unknown =
    stats.unknown === 0
      ? ''
      : `, ${stats.unknown} unknown out of ${stats.atKills} that were in flight when servers were killed or frozen`
  printMessage(
    `${findings.interrupted ? 'interrupted; so far' : 'proved'}: ${stats.sent} requests, 0 lost, 0 doubled${unknown}`,
  )
}

/** Describes a failed request: which request it was, when it was sent, and what went wrong. */
export function describeFailure(failure: LoadStats['failures'][number]): string {
  const { id, kind, act, what, countedAs, how, tookMs, sentAtMs, server } = failure
  const where = [how, server].filter(Boolean).join(', ')
  return printable(
    `${countedAs}: ${formatTimeOfDay(sentAtMs)} ${kind} ${id} in "${act}": ${what} after ${tookMs.toFixed(0)} ms${where && `, ${where}`}`,
  )
}

/** Formats a reading of the monotonic clock as the time of day in UTC, as in the logs. */
function formatTimeOfDay(atMs: number): string {
  const wallMs = systemClock.wallMs() - (systemClock.nowMs() - atMs)
  return new Date(wallMs).toISOString().slice(11, 23)
}

/**
 * Formats the results as a table that lists the acts in order, followed by the total for each kind of
 * request and the overall total.
 */
export function formatResultTable(stats: LoadStats, acts?: readonly ActResult[]): string {
  const windows = stats.acts.filter(
    window => window.sent > 0 || acts?.some(act => act.name === window.name),
  )
  const byKind = windows.length <= ACTS_BY_KIND_MAX && acts === undefined
  const rows = [
    ...windows.flatMap(window =>
      byKind ? formatRowsByKind(window) : [formatStatsRow(window.name, 'all', window)],
    ),
    ...formatRowsByKind(stats),
    formatStatsRow('total', 'all', stats),
  ]
  if (acts === undefined) return formatTable([TABLE_HEADER, ...rows])
  const formatTimeToEffect = (name: string) => {
    const act = acts.find(candidate => candidate.name === name)
    return act === undefined ? '-' : (act.followedMs?.toFixed(0) ?? 'never')
  }
  return formatTable([
    ['ACT', 'FOLLOWED MS', ...TABLE_HEADER.slice(1)],
    ...rows.map(([name = '', ...rest]) => [name, formatTimeToEffect(name), ...rest]),
  ])
}

function formatRowsByKind(window: ActStats): string[][] {
  const used = KINDS.filter(kind => window.kinds[kind] !== undefined)
  return used.map(kind => formatStatsRow(window.name, kind, window.kinds[kind] as KindStats))
}

function formatStatsRow(name: string, kind: string, stats: KindStats): string[] {
  const { sent, good, lost, doubled, unknown, latencies } = stats
  const times = [latencies.p50Ms, latencies.p99Ms, latencies.maxMs].map(ms =>
    ms.toFixed(ms < 10 ? 1 : 0),
  )
  return [name, kind, ...[sent, good, lost, doubled, unknown].map(String), ...times]
}

function toJsonReport({
  stats,
  ownLag,
  objections,
  notes,
  acts,
  interrupted,
  more,
}: ProveResults): object {
  const {
    acts: actStats,
    failures,
    byServer,
    slow,
    slowOwn,
    inFlight: _inFlight,
    perSecond: _perSecond,
    ...total
  } = stats
  const followed = new Map(
    acts?.map(({ name, followedMs, ...others }) => [
      name,
      { followedMs: followedMs ?? null, ...others },
    ]),
  )
  return {
    passed: objections.length === 0 && !interrupted,
    interrupted,
    objections,
    notes,
    acts: actStats.map(act => ({ ...act, ...followed.get(act.name) })),
    total,
    byServer,
    failures,
    self: { ...ownLag, slow, slowOwn },
    ...more,
  }
}
