/** The screen of `muster top`. Pure. */
import {
  type FailureList,
  type TrafficMetrics,
  summaryLine,
  type ReportMoment,
  type ReportPool,
  type ReportServer,
} from '../../cluster/api/index.ts'
import { formatAge, formatCount } from '../../base/tools/index.ts'
import { failureLines, failuresTitle } from './failures-text.ts'
import { localIso } from './local-time.ts'
import { formatTable, printable } from './table.ts'

/** The size of the terminal, in characters. */
export interface Size {
  readonly columns: number
  readonly rows: number
}

/** The data that `muster top` shows: the report and, if something is wrong, the failed requests. */
export type Screen = ReportMoment & { readonly failures?: FailureList | undefined }

export interface TopLine {
  readonly text: string
  readonly style?: keyof typeof STYLES | undefined
}

/**
 * The ANSI codes of the styles. As on the dashboard, amber means "needs attention", and red means "users
 * are affected".
 */
const STYLES = { ok: '1', degraded: '1;33', outage: '1;97;41', look: '33', title: '1', faint: '2' }
const MARKS = { ready: '●', draining: '◐', drained: '◐', out: '✕' }
const BLANK: TopLine = { text: '' }
const NAME_CHARACTERS_MAX = 30
const LINE_CHARACTERS_MAX = 500
const CHANGES_MAX = 5

/** Returns the report as lines. If they do not fit, healthy servers are left out first. */
export function reportLines(moment: Screen, { columns, rows }: Size): TopLine[] {
  const { traffic, failures } = moment
  const { node, summary, alerts, balancers, pools, jobs, changes } = moment.report
  const hasOthers = Object.keys(traffic?.balancers ?? {}).some(name => name !== node)
  const isMeasured = hasOthers || !balancers[0]?.isDown
  const titleOf = (pool: string) => pools.find(({ name }) => name === pool)?.title ?? pool
  const head = [
    ...wrap(
      { text: summaryLine(summary), style: summary.status === 'unknown' ? 'faint' : summary.status },
      columns,
    ),
    ...wrap({ text: summary.detail }, columns),
    ...wrap({ text: metricsText(isMeasured ? traffic?.total : undefined) }, columns),
    ...(isMeasured ? (traffic?.missing ?? []) : []).map(({ name, why }) => ({
      text: `These metrics are without ${name}, which ${why}.`,
      style: 'look' as const,
    })),
    BLANK,
  ]
  const sectionRows = Math.max(1, Math.floor(rows / 8))
  const jobTexts = jobs.map(
    ({ title, note, stop }) => `${title}: ${note}${stop ? ` (${stop.command})` : ''}`,
  )
  const changeTexts = changes.map(
    ({ atMs, what, why }) => `${timeOf(atMs)}  ${what}${why === '' ? '' : `: ${why}`}`,
  )
  const tail = [
    ...section(
      'Also needs a look',
      alerts.slice(0, sectionRows).map(({ sentence }) => sentence),
    ),
    ...(failures?.failed
      ? section(failuresTitle(failures), failureLines(failures, sectionRows, titleOf))
      : []),
    ...section('Running now', jobTexts.slice(0, sectionRows)),
    ...section('Last changes', changeTexts.slice(0, Math.min(CHANGES_MAX, sectionRows))),
  ]
  return [...head, ...poolLines(moment, Math.max(3, rows - head.length - tail.length)), ...tail]
}

/**
 * Returns the screen for an agent that does not answer. It has no metrics, because old metrics would
 * look current.
 */
export function silenceLines(problem: string, last: ReportMoment, { columns }: Size): TopLine[] {
  const lines: TopLine[] = [
    { text: 'Nothing is known about the site now. Asking again each second.', style: 'degraded' },
    { text: problem },
    { text: `At ${timeOf(last.atMs)}: ${summaryLine(last.report.summary)}`, style: 'faint' },
  ]
  return lines.flatMap(line => wrap(line, columns))
}

/** Says which balancer made the report, when, and how many members it sees as alive. */
export function sourceText({ atMs, report: { name, node, hears } }: ReportMoment): string {
  const source = `${node} at ${timeOf(atMs)}, hears ${hears.alive} of ${formatCount(hears.all, 'member')}`
  return name === undefined ? source : `${name}: ${source}`
}

/** Replaces the control characters in a line, cuts it to the terminal's width, and colours it. */
export function lineText({ text, style }: TopLine, columns: number, hasColour: boolean): string {
  const shown = cut(text, Math.min(columns, LINE_CHARACTERS_MAX))
  return hasColour && style !== undefined ? `\u001b[${STYLES[style]}m${shown}\u001b[0m` : shown
}

function poolLines({ report, traffic }: ReportMoment, rows: number): TopLine[] {
  if (report.pools.length === 0) return [{ text: 'There is no pool.' }]
  const all = report.pools
    .toSorted((a, b) => poolRank(a) - poolRank(b))
    .flatMap(pool => [
      {
        rank: poolRank(pool),
        style: 'title' as const,
        cells: poolCells(pool, traffic?.pools[pool.name]),
      },
      ...pool.servers
        .toSorted((a, b) => serverRank(a) - serverRank(b))
        .map(server => ({
          rank: serverRank(server),
          style: server.needsLook ? ('look' as const) : undefined,
          cells: serverCells(server, traffic?.servers?.[server.id]),
        })),
    ])
  // The header takes one row, and the note about the hidden rows takes another.
  const keptCount = all.length < rows ? all.length : rows - 2
  const kept = new Set(all.toSorted((a, b) => a.rank - b.rank).slice(0, keptCount))
  const header = {
    style: 'faint' as const,
    cells: ['POOL', 'REQ/S', 'FAILED/S', 'WAITING', 'MEDIAN', '95 %', ''],
  }
  const shown = [header, ...all.filter(row => kept.has(row))]
  const texts = formatTable(shown.map(({ cells }) => cells)).split('\n')
  const lines = shown.map(({ style }, index) => ({ text: texts[index]?.trimEnd() ?? '', style }))
  if (kept.size === all.length) return lines
  return [
    ...lines,
    { text: `  … ${all.length - kept.size} more; muster status lists all`, style: 'faint' },
  ]
}

/** Rows with a lower rank come first, and are left out last. */
function serverRank({ needsLook, state }: ReportServer): number {
  if (needsLook) return 0
  return state === 'ready' ? 3 : 2
}

function poolRank({ servers }: ReportPool): number {
  return servers.length === 0 || servers.some(({ needsLook }) => needsLook) ? 0 : 1
}

function poolCells(
  { title: name, servers }: ReportPool,
  metrics: TrafficMetrics | undefined,
): string[] {
  const ready = servers.filter(({ state }) => state === 'ready').length
  const note = `${ready} of ${formatCount(servers.length, 'server')} in traffic`
  return [cut(name, NAME_CHARACTERS_MAX), ...metricCells(metrics), note]
}

function serverCells(server: ReportServer, metrics: TrafficMetrics | undefined): string[] {
  const { state, note } = server
  const { name } = server.container ?? server
  const words = note === '' && state !== 'ready' ? state : note
  const roles = [server.isBackup && 'backup', server.weight !== undefined && `weight ${server.weight}`]
  const notes = [words, ...roles].filter(Boolean).join(', ')
  return [`  ${MARKS[state]} ${cut(name, NAME_CHARACTERS_MAX)}`, ...metricCells(metrics), notes]
}

function metricsText(metrics: TrafficMetrics | undefined): string {
  const [requests, failed, waiting, median, p95] = metricCells(metrics)
  const { windowMs = 0 } = metrics?.times ?? {}
  const window = windowMs >= 60_000 ? ` (last ${formatAge(windowMs)})` : ''
  return `Requests ${requests}/s   Failed ${failed}/s   Waiting ${waiting}   Median ${median}   95 % ${p95}${window}`
}

function metricCells(metrics: TrafficMetrics | undefined): string[] {
  const { times, answerMs } = metrics ?? {}
  // Without an access log, there is only HAProxy's mean.
  const mean = answerMs === undefined ? '-' : `mean ${numberText(answerMs)} ms`
  return [
    numberText(metrics?.requests),
    numberText(metrics?.failed),
    numberText(metrics?.waiting),
    times === undefined ? mean : `${times.medianMs} ms`,
    times === undefined ? '-' : `${times.p95Ms} ms`,
  ]
}

/**
 * Rounds a number for display. A value between 0 and 1 shows as at least 0.1, so that a few failures do
 * not look like none.
 */
function numberText(value: number | undefined): string {
  if (value === undefined) return '-'
  return String(value > 0 && value < 1 ? Math.max(0.1, Number(value.toFixed(1))) : Math.round(value))
}

function section(title: string, texts: readonly string[]): TopLine[] {
  if (texts.length === 0) return []
  return [BLANK, { text: title, style: 'title' }, ...texts.map(text => ({ text: `  ${text}` }))]
}

/** Wraps a text between words, into at most three lines. */
function wrap({ text, style }: TopLine, columns: number): TopLine[] {
  const lines: TopLine[] = []
  let rest = cut(text, LINE_CHARACTERS_MAX)
  while (rest.length > columns && lines.length < 2) {
    const space = rest.lastIndexOf(' ', columns)
    if (space <= 0) break
    lines.push({ text: rest.slice(0, space), style })
    rest = rest.slice(space).trimStart()
  }
  return rest === '' ? lines : [...lines, { text: rest, style }]
}

function cut(text: string, width: number): string {
  return printable(text.length <= width ? text : `${text.slice(0, width - 1)}…`)
}

function timeOf(ms: number): string {
  return localIso(ms).slice(11, 19)
}
