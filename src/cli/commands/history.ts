import { printable, shell, UsageError } from '../../base/tools/index.ts'
import {
  alertHeadline,
  apiRequest,
  formatRecordColumns,
  HISTORY_KINDS,
  type HistoryPools,
  type HistoryRecord,
  type RequestOf,
} from '../../cluster/api/index.ts'
import { resolveHostName } from '../client/member-name.ts'
import { type ApiOptions, resolveSocketPath } from '../options/api-options.ts'
import { EXIT } from '../output/exit.ts'
import { TIME_EXAMPLES, formatTime, parseTime } from '../options/history-time.ts'
import { formatUtcOffset } from '../output/local-time.ts'
import { resolveOutputFormat, print, printJson, printMessage } from '../output/output.ts'
import { formatTable } from '../output/table.ts'
import { toInteger } from '../options/to-integer.ts'
import { type CommandSpec, option } from '../options/command-spec.ts'

export const command: CommandSpec = {
  options: [
    option('--at <TIME>', `show the pools at this time: ${TIME_EXAMPLES}`),
    option('--since <TIME>', 'show only records since this time'),
    option('--until <TIME>', 'show only records up to this time'),
    option(
      '--kind <KINDS>',
      'only these kinds of records, separated by commas: member, service, receipt, command, guard, outlier, check, agent, alert, scale, address',
    ),
    option('-n, --number <COUNT>', 'only the newest records (default: 50, or 10000 with --since)'),
  ],
  notes:
    'If you give a name, the command shows only the records about that member, server, pool, service or address.',
  examples: ['muster history --at 12:03:07', 'muster history web-2 --since 10m'],
  connection: 'api',
  remote: { takesService: true },
  run: async (options, [name]) =>
    runHistory(await resolveHostName(options, name, { acceptsServices: true }), options),
}

type HistoryRequest = RequestOf<'GET /v1/history'>

export interface HistoryOptions extends ApiOptions {
  readonly at?: string
  readonly since?: string
  readonly until?: string
  readonly kind?: string
  readonly number?: string
}

/** The default of `-n`. With `--since`, the default is `RECORDS_MAX` instead. */
const RECORDS_DEFAULT = 50
const RECORDS_MAX = 10_000
const PAGE_RECORDS = 1000

/**
 * Prints records from the event log, oldest first. With `--at`, prints the state of the pools at that
 * time instead.
 * @param subject a name or address to filter by. By default, all records are shown
 */
async function runHistory(subject: string | undefined, options: HistoryOptions): Promise<void> {
  const isJson = resolveOutputFormat(options) === 'json'
  const nowMs = Date.now()
  const filter = subject === undefined ? {} : { what: subject }
  if (options.at !== undefined)
    return await printPoolsAtTime(options, { ...filter, at: parseTimeOption(options, 'at', nowMs) })
  const query = {
    ...filter,
    kind: options.kind?.split(',').map(parseKind),
    ...(options.since === undefined ? {} : { since: parseTimeOption(options, 'since', nowMs) }),
    ...(options.until === undefined ? {} : { until: parseTimeOption(options, 'until', nowMs) }),
  }
  const defaultCount = options.since === undefined ? RECORDS_DEFAULT : RECORDS_MAX
  const count = toInteger('number', options.number, 1, RECORDS_MAX) ?? defaultCount
  const page = await readNewestRecords(resolveSocketPath(options), query, count)
  if (isJson) return printJson(page)
  if (page.problem !== undefined) printMessage(`warning: ${printable(page.problem)}`)
  if (page.damaged > 0) printMessage(`skipped ${page.damaged} damaged records`)
  if (page.records.length === 0)
    return printMessage(`the event log has no matching records${eventLogStartText(page, nowMs)}`)
  print(historyTable(page.records, nowMs))
  if (!page.more) return
  const oldest = formatTime(Date.parse(page.records[0]?.at ?? ''), nowMs)
  const option = shell`--until ${oldest.replace(' ', 'T')}`
  printMessage(`there are older records; to see them, use -n or ${option}`)
}

async function printPoolsAtTime(options: HistoryOptions, query: HistoryRequest): Promise<void> {
  const response = await apiRequest(resolveSocketPath(options), 'GET /v1/history', query)
  if (!('servers' in response))
    throw new Error(
      'the agent runs a different version of Muster, and cannot show the pools at an earlier time',
    )
  if (!response.known) process.exitCode = EXIT.failed // the event log begins after that time
  if (resolveOutputFormat(options) === 'json') return printJson(response)
  const nowMs = Date.now()
  for (const sentence of poolsHeading(response, nowMs)) printMessage(sentence)
  if (response.servers.length > 0) print(poolsTable(response, nowMs))
}

/**
 * Returns the lines printed above the table for `--at`, which give the time and what the event log
 * knows about the site's state then.
 */
export function poolsHeading(response: HistoryPools, nowMs: number): string[] {
  const { agent, servers, known: hasRecords, whole: isComplete } = response
  const atMs = Date.parse(response.at)
  const time = `${formatTime(atMs, nowMs)} (${formatUtcOffset(atMs)})`
  if (!hasRecords)
    return [`the event log has no records for ${time}${eventLogStartText(response, nowMs)}`]
  const heading = [servers.length === 0 ? `no matching server was in a pool at ${time}` : `at ${time}:`]
  if (response.summary !== undefined) {
    const { status, headline, alert } = response.summary
    const others = (response.alerts ?? []).filter(({ id }) => id !== alert?.id)
    const lines = others.map(other => `${other.severity}: ${alertHeadline(other)}`)
    heading.push(...[`${headline} (status: ${status})`, ...lines].map(printable))
  }
  const agentTime = agent === undefined ? '' : formatTime(Date.parse(agent.at), nowMs)
  if (agent?.event === 'stopped') heading.push(`the agent and HAProxy had stopped at ${agentTime}`)
  if (agent?.event === 'handed over')
    heading.push(`the agent had stopped at ${agentTime} for a handover; HAProxy kept running`)
  if (!isComplete) heading.push('part of the event log is damaged, so this list may be incomplete')
  return heading
}

function eventLogStartText(
  { begins }: { readonly begins?: string | undefined },
  nowMs: number,
): string {
  return begins === undefined ? '' : `; it begins at ${formatTime(Date.parse(begins), nowMs)}`
}

/** Formats the table of servers for `--at`, including the reason for each server's state. */
export function poolsTable({ servers }: HistoryPools, nowMs: number): string {
  const rows = servers.map(({ pool, server, address, state, weight, since, reason }) => {
    return [pool, server, address, state, String(weight), formatTime(Date.parse(since), nowMs), reason]
  })
  return formatTable([['POOL', 'SERVER', 'ADDRESS', 'STATE', 'WEIGHT', 'SINCE', 'REASON'], ...rows])
}

/**
 * Formats records as a table. If all records are in the same time zone, the zone appears in the header.
 * Otherwise, it follows each time.
 */
export function historyTable(records: readonly HistoryRecord[], nowMs: number): string {
  const zones = new Set(records.map(({ at }) => formatUtcOffset(Date.parse(at))))
  const rows = records.map(record => {
    const atMs = Date.parse(record.at)
    const { who, what, why, how, took } = formatRecordColumns(record)
    const time = formatTime(atMs, nowMs)
    return [zones.size === 1 ? time : `${time} ${formatUtcOffset(atMs)}`, who, how, took, what, why]
  })
  const timeHeader = zones.size === 1 ? `TIME (${[...zones].join()})` : 'TIME'
  return formatTable([[timeHeader, 'WHO', 'HOW', 'TOOK', 'WHAT', 'WHY'], ...rows])
}

/** Reads the newest `count` records, page by page. */
async function readNewestRecords(socket: string, query: HistoryRequest, count: number) {
  let records: readonly HistoryRecord[] = []
  let damaged = 0
  for (;;) {
    const limit = Math.min(PAGE_RECORDS, count - records.length)
    const before = records[0]?.index
    const page = await apiRequest(socket, 'GET /v1/history', { ...query, before, limit })
    if (!('records' in page))
      throw new Error(
        'the agent sent an unexpected response; it may be running a different version of Muster',
      )
    records = [...page.records, ...records]
    // Take the maximum rather than the sum, because two pages can count the same damaged records.
    damaged = Math.max(damaged, page.damaged)
    const isLast = !page.more || page.records.length === 0 || records.length >= count
    if (isLast) return { ...page, damaged, records }
  }
}

/**
 * Parses one value of `--kind`.
 * @throws UsageError for an unknown kind
 */
function parseKind(name: string): HistoryRecord['kind'] {
  const kind = HISTORY_KINDS.find(valid => valid === name)
  if (kind !== undefined) return kind
  throw new UsageError(`--kind: "${name}" is not one of ${HISTORY_KINDS.join(', ')}`)
}

function parseTimeOption(
  options: HistoryOptions,
  name: 'at' | 'since' | 'until',
  nowMs: number,
): number {
  return Math.round(parseTime(`--${name}`, options[name] ?? '', nowMs))
}
