import {
  formatRecordColumns,
  type HistoryRecord,
  type LogLineReport,
  type LogPage,
  NotFoundError,
  type RequestOf,
} from '../../cluster/api/index.ts'
import { type Clock, sleep } from '../../base/tools/index.ts'
import type { AccessRecord, Balancer } from '../../balancer/haproxy/index.ts'
import { parseReplicaNumber, type Supervisor } from '../../host/supervisor/index.ts'
import { ACCESS_LOG, type HostLogs, type LogSearch, toServiceName } from '../../host/logs/index.ts'

export interface LogSources {
  readonly supervisor: Supervisor
  /**
   * This host's load balancer, if it has one. It is used to add member names to HAProxy's log lines.
   */
  readonly balancer:
    | Pick<Balancer, 'parseAccessLine' | 'addMemberNames' | 'listServerNames'>
    | undefined
}

/** How often a waiting request checks for new log lines. Each check takes 0.1 ms per service. */
const POLL_MS = 100
/**
 * The maximum time that one request spends searching the logs. The client has to send another request
 * to continue, so a search stops soon after the client goes away.
 */
const SEARCH_MS_MAX = 500

/**
 * Handles `GET /v1/logs`. If there are no new lines, waits up to `wait` milliseconds for some.
 * @throws NotFoundError if there is no such service.
 */
export async function handleLogsRequest(
  { node, clock, ...sources }: LogSources & { readonly node: string; readonly clock: Clock },
  { wait: waitMs = 0, ...query }: RequestOf<'GET /v1/logs'>,
): Promise<LogPage> {
  const { supervisor } = sources
  // Also accept services with `scale` or `schedule`, which may not have run on this host yet.
  const idle = supervisor
    .configuredServices('configuration')
    .filter(({ scale, schedule }) => scale ?? schedule)
  const names = [...new Set([...supervisor.listServicesWithLogs(), ...idle.map(({ name }) => name)])]
  if (query.service !== undefined && !names.includes(query.service))
    throw new NotFoundError(
      `${node} has no service "${query.service}"; its services are: ${names.join(', ') || 'none'}`,
    )
  const beganMs = clock.nowMs()
  let page = readLogPage(sources, query)
  while (page.lines.length === 0 && clock.nowMs() - beganMs < (page.more ? SEARCH_MS_MAX : waitMs)) {
    // Even a sleep of 0 ms lets the agent do other work between pages.
    await sleep(clock, page.more ? 0 : POLL_MS)
    page = readLogPage(sources, { ...query, after: page.next })
  }
  return page
}

/**
 * Reads the next log lines of one service and its replicas, or of all services. Returns immediately
 * even if there are no new lines.
 */
function readLogPage(
  { supervisor, balancer }: LogSources,
  { service, grep, after, since, last, matches }: RequestOf<'GET /v1/logs'>,
): LogPage {
  const { lines, next, more } = supervisor.readLogs({
    sinceMs: since,
    last,
    lastMatches: matches,
    // The access log has far more lines than the services' logs, so it is only included if it is
    // requested by name or in a search.
    isWanted: name =>
      service === undefined
        ? name !== ACCESS_LOG || grep !== undefined
        : parseReplicaNumber(service, name) !== undefined,
    isShown: service === ACCESS_LOG ? isShownInAccessLog : undefined,
    searchOf: grep === undefined ? undefined : name => createSearch(balancer, name, grep),
    after: after === undefined ? undefined : parsePositions(after),
  })
  const reports = lines.map(({ service: name, atMs, text }): LogLineReport => {
    const record = name === ACCESS_LOG ? balancer?.parseAccessLine(text) : undefined
    if (record !== undefined) return toAccessLineReport(record)
    const line = name === 'haproxy' ? (balancer?.addMemberNames(text) ?? text) : text
    return { at: new Date(atMs).toISOString(), service: name, line }
  })
  return { lines: reports, next: formatPositions(next), more }
}

/** Returns a search for `grep` in a service's lines as they are shown, which may differ from how they are stored. */
function createSearch(balancer: LogSources['balancer'], service: string, grep: string): LogSearch {
  if (service === 'haproxy')
    return {
      matches: text => (balancer?.addMemberNames(text) ?? text).includes(grep),
      requiredText: undefined,
    }
  if (service !== ACCESS_LOG) return { matches: text => text.includes(grep), requiredText: grep }
  return {
    matches(text) {
      const record = balancer?.parseAccessLine(text)
      return isShownInAccessLog(text) && (record ? formatAccessLine(record) : text).includes(grep)
    },
    requiredText: findStoredPart(grep, balancer?.listServerNames() ?? []),
  }
}

/**
 * Returns the longest part of a search that a stored line of the access log must contain in order to
 * match. That excludes the separators, and the words that parsing and `formatAccessLine` add.
 */
export function findStoredPart(grep: string, serverNames: readonly string[]): string | undefined {
  const added = ['ms', 'SH', 'sH', '*', '-', 'grpc-status', ...serverNames]
  const parts = grep.split(/[ /:=[\]]/).sort((a, b) => b.length - a.length)
  return parts.find(part => !added.some(word => word.includes(part)))
}

/**
 * Returns the functions that the log shipper uses to format this host's log lines and events. The
 * output is the same as that of `muster logs`.
 */
export function createLogFormatters(
  balancer: LogSources['balancer'],
): Omit<HostLogs, 'node' | 'eventLog'> {
  return {
    parseLine(log, text) {
      if (toServiceName(log) === 'haproxy') return { text: balancer?.addMemberNames(text) ?? text }
      if (log !== ACCESS_LOG) return { text }
      const record = balancer?.parseAccessLine(text)
      if (record === undefined) return isShownInAccessLog(text) ? { text } : undefined
      const { line, request } = toAccessLineReport(record)
      return {
        atMs: record.atMs,
        text: line,
        request: request && { ...request, address: record.address },
      }
    },
    describeEvent(event) {
      const { who, what, why, how } = formatRecordColumns({
        ...event,
        at: new Date(event.at).toISOString(),
      } as HistoryRecord)
      const parts = event.kind === 'command' ? [`${what} by ${who}`, how, why] : [what, why]
      return parts.filter(Boolean).join(what.endsWith('.') ? ' ' : ': ')
    },
  }
}

/**
 * Returns false for access log lines that aren't requests. HAProxy writes an empty line each time it
 * starts, as well as lines such as `Proxy http stopped …`, which also appear in its main log.
 */
function isShownInAccessLog(line: string): boolean {
  return line !== '' && !line.startsWith('Proxy ')
}

/** Returns a line such as `10.0.0.9 GET /cart 200 12 ms web/web-2 host=shop.example id=…`. */
export function formatAccessLine(record: AccessRecord): string {
  const { client, method, path, status, durationMs, pool, server, ending, host, id } = record
  const parts = [client, method, path || '*', status < 0 ? '-' : status, `${durationMs} ms`]
  parts.push(`${pool}/${server ?? '-'}`)
  if (ending !== '--') parts.push(ending)
  if (record.grpcStatus) parts.push(`grpc-status=${record.grpcStatus}`)
  if (host !== undefined) parts.push(`host=${host}`)
  if (id !== undefined) parts.push(`id=${id}`)
  return parts.join(' ')
}

function toAccessLineReport(record: AccessRecord): LogLineReport {
  const { atMs, client, method, path, status, durationMs: ms, pool, server, ending, host, id } = record
  return {
    at: new Date(atMs).toISOString(),
    service: ACCESS_LOG,
    line: formatAccessLine(record),
    request: {
      ...(id === undefined ? {} : { id }),
      client,
      ...(host === undefined ? {} : { host }),
      method,
      path,
      ms,
      pool,
      ...(status < 0 ? {} : { status }),
      ...(server === undefined ? {} : { server }),
      ...(ending === '--' ? {} : { ending }),
    },
  }
}

/** Formats the read position of each log as `web 1200 web.2 340`, which is compact enough for a URL. */
function formatPositions(positions: ReadonlyMap<string, number>): string {
  return [...positions].flat().join(' ')
}

function parsePositions(text: string): ReadonlyMap<string, number> {
  return new Map([...text.matchAll(/(\S+) (\d{1,15})/g)].map(([, log = '', end]) => [log, Number(end)]))
}
