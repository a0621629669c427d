import {
  type HealthReport,
  type HistoryPage,
  type HistoryPools,
  type HistoryRecord,
  type RequestOf,
  summarizeReport,
} from '../../cluster/api/index.ts'
import type { EventLog, EventLogQuery, PoolServer } from '../../base/event-log/index.ts'
import { matchesName, resolveServer, toNamedServer } from '../../balancer/pool/index.ts'

/** The latest time that `toISOString` accepts. */
const TIME_MS_MAX = 8.64e15

/**
 * Handles `GET /v1/history`. Returns a page of event log records or, if `at` is set, the state of the
 * pools at that time.
 * @throws the file system's error if `at` is set and the event log can't be read.
 */
export async function readHistory(
  eventLog: EventLog,
  { at, what: subject, since, until, kind, ...page }: RequestOf<'GET /v1/history'>,
  past?: { alertsAt(atMs: number): Promise<Pick<HealthReport, 'status' | 'alerts'> | undefined> },
): Promise<HistoryPage | HistoryPools> {
  if (at !== undefined) {
    const then = await past?.alertsAt(at)
    const summary = then && summarizeReport({ ...then, pools: [], routes: [], recent: undefined })
    return { ...(await readPoolsAt(eventLog, at, subject)), summary, alerts: then?.alerts }
  }
  const query = { ...page, sinceMs: since, untilMs: until, kinds: kind }
  if (subject === undefined) return await readHistoryPage(eventLog, query)
  const servers = eventLog
    .pools()
    .map(({ pool, server, address }) => toNamedServer(pool, server, address))
  return await readHistoryPage(eventLog, { ...query, subject: resolveServer(subject, servers).server })
}

async function readHistoryPage(eventLog: EventLog, query: EventLogQuery): Promise<HistoryPage> {
  const page = await eventLog.read(query)
  const records = page.records.map(record => ({ ...record, at: toIsoTime(record.at) }) as HistoryRecord)
  return { ...page, records, begins: formatLogStartTime(eventLog), problem: eventLog.problem }
}

async function readPoolsAt(
  eventLog: EventLog,
  at: number,
  subject: string | undefined,
): Promise<HistoryPools> {
  const past = await eventLog.poolsAt(at)
  const times = { at: toIsoTime(at), begins: formatLogStartTime(eventLog) }
  // Report `whole: true` even though nothing is known about that time. `whole: false` is reserved for a
  // list of servers that is known, but may be incomplete.
  if (past === undefined) return { ...times, known: false, servers: [], whole: true }
  const { servers, agent, isComplete } = past
  const isRequested = ({ pool, server, address }: PoolServer) =>
    subject === undefined ||
    subject === pool ||
    matchesName(subject, toNamedServer(pool, server, address))
  return {
    ...times,
    known: true,
    whole: isComplete,
    servers: servers.filter(isRequested).map(server => ({ ...server, since: toIsoTime(server.since) })),
    ...(agent === undefined ? {} : { agent: { event: agent.event, at: toIsoTime(agent.at) } }),
  }
}

function formatLogStartTime({ beginsAt }: EventLog): string | undefined {
  return beginsAt === undefined ? undefined : toIsoTime(beginsAt)
}

function toIsoTime(ms: number): string {
  return new Date(Math.min(Math.max(ms, 0), TIME_MS_MAX)).toISOString()
}
