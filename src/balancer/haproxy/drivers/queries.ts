import { type Clock, JobQueue } from '../../../base/tools/index.ts'
import { VISITORS_TABLE } from '../config/config.ts'
import { NEARLY_FULL } from '../file/visitors.ts'
import {
  type LongSessions,
  parseLongSessions,
  parseServers,
  parseStatistics,
  parseVisitors,
  type ServerCounters,
  type ServerStatistics,
  SHOW_STATISTICS,
  showBackendsOf,
  statRows,
  type Visitor,
  withoutFreeSlots,
} from '../runtime/statistics.ts'
import {
  type EndpointsOf,
  type FormerServers,
  findPossibleTransfers,
  isTransfer,
  NO_REQUESTS,
  parseClientAges,
  type RemainingRequests,
  remainingRequests,
  statesAbout,
  sumOf,
} from '../runtime/remaining-requests.ts'
import { numberIn, parseServersState } from '../runtime/commands.ts'
import type { FileLimit } from '../plan/layout.ts'
import { readRealWeights } from './real-weights.ts'
import type { QueryServingPools } from './request-queue.ts'
import { type LimitedVisitor, limitedVisitors } from './blocking-visitors.ts'
import { showProcesses } from './haproxy-process.ts'
import { askMaster, type Sockets, withSession } from './runtime-socket.ts'

const TIMEOUT_MS = 2_000
/** The shorter timeout for urgent queries to HAProxy. A client may be waiting for the result. */
const QUICK_TIMEOUT_MS = 1_000
/** Each command for an old worker needs a connection of its own. So many cover the backends of one pool. */
const OLD_WORKER_COMMANDS_MAX = 2

/** Reads all servers' checks and traffic in the current worker. @throws RuntimeSocketError */
export function serverStatistics(
  sockets: Sockets,
  clock: Clock,
  endpointsOf: EndpointsOf,
  isFreeSlot: (server: string) => boolean,
): Promise<ServerStatistics[]> {
  return withSession(sockets, { timeoutMs: QUICK_TIMEOUT_MS, clock }, async session => {
    const rows = parseStatistics(withoutFreeSlots(await session.command(SHOW_STATISTICS), isFreeSlot))
    const keyOf = (row: ServerStatistics) => `${row.backend}/${row.server}`
    const weights = await readRealWeights(session, rows.filter(row => row.weight === 0).map(keyOf))
    return rows.map(row => ({
      ...row,
      address: endpointsOf(keyOf(row))?.[0] ?? row.address,
      weight: weights.get(keyOf(row)) ?? row.weight,
    }))
  })
}

/**
 * Reads the counters of the servers in the current worker.
 * @param before earlier counters. If they are from the same worker, free slots without news are left out
 * @throws RuntimeSocketError
 */
export function serverCounters(
  sockets: Sockets,
  clock: Clock,
  endpointsOf: EndpointsOf,
  before?: { readonly pid: number | undefined; readonly rows: ReadonlyMap<string, ServerCounters> },
): Promise<{ readonly pid: number | undefined; readonly servers: readonly ServerCounters[] }> {
  return withSession(sockets, { timeoutMs: QUICK_TIMEOUT_MS, clock }, async session => {
    const pid = numberIn(await session.command('show info'), 'Pid')
    const known = before?.pid === pid ? before?.rows : undefined
    const servers = parseServers(await session.command(SHOW_STATISTICS), known).map(row => {
      const address = endpointsOf(`${row.backend}/${row.server}`)?.[0]
      return address === undefined ? row : { ...row, address }
    })
    return { pid, servers }
  })
}

/** Counts the long sessions of each `backend/server`. For that, HAProxy has to list all sessions. @throws RuntimeSocketError */
export function longSessions(sockets: Sockets, clock: Clock): Promise<Map<string, LongSessions>> {
  return withSession(sockets, { timeoutMs: TIMEOUT_MS, clock }, async session =>
    parseLongSessions(await session.command('show sess')),
  )
}

/**
 * Lists the clients of all workers from before a reload.
 * @returns the age of each client's oldest session in ms, by the client's `ip:port`
 * @throws RuntimeSocketError
 */
export async function requestAges({ master }: Sockets, clock: Clock): Promise<Map<string, number>> {
  const { oldWorkerPids } = await showProcesses(master, clock)
  const texts: string[] = []
  for (const pid of oldWorkerPids)
    texts.push(await askMaster(master, `@!${pid} show sess`, { timeoutMs: TIMEOUT_MS, clock }))
  return parseClientAges(texts.join('\n'))
}

/**
 * The visitors that may need an operator's attention: the visitor with the most connections, and proxies
 * that are missing in `trusted_proxies`.
 */
export interface NotableVisitors {
  /** Defined while HAProxy is near its connection limit. `largest` is the visitor with the most connections. */
  readonly full:
    | {
        readonly used: number
        readonly max: number
        readonly largest: Visitor | undefined
        /** The limit of open files, if that is the reason for `max`. A higher `max_connections` then changes nothing. */
        readonly filesMax?: number | undefined
      }
    | undefined
  /** Addresses that may be proxies, but are not in `trusted_proxies`. */
  readonly proxies: readonly Visitor[]
  /** The visitors who have blocked or flooded a server, and may now have only few requests there. */
  readonly limited: readonly LimitedVisitor[]
  /** The number of addresses that have connected in the last minute. */
  readonly addressCount: number
}

/**
 * Reads the `NotableVisitors` from HAProxy's stick table of visitors. Lists no visitors if a user's
 * template lacks that table.
 * @throws RuntimeSocketError
 */
export function notableVisitors(
  sockets: Sockets,
  clock: Clock,
  fileLimit?: FileLimit,
): Promise<NotableVisitors> {
  return withSession(sockets, { timeoutMs: QUICK_TIMEOUT_MS, clock }, async session => {
    const show = (filter: string) => session.command(`show table ${VISITORS_TABLE} data.${filter}`)
    const table = await show('gpc0_rate gt 0')
    const known = {
      proxies: parseVisitors(table),
      limited: await limitedVisitors(session),
      addressCount: Number(/\bused:(\d+)/.exec(table)?.[1] ?? 0),
    }
    const info = await session.command('show info')
    const [used = 0, max = 0] = [numberIn(info, 'CurrConns'), numberIn(info, 'Maxconn')]
    // The limit for an address can keep the connections just below `NEARLY_FULL`.
    if (max === 0 || used < max * NEARLY_FULL * 0.95) return { full: undefined, ...known }
    const large = parseVisitors(await show(`conn_cur gt ${Math.floor(max / 20)}`))
    const [largest] = large.sort((a, b) => b.connections - a.connections)
    const filesMax = fileLimit?.allowed === max ? fileLimit.filesMax : undefined // a template can have its own `maxconn`
    return { full: { used, max, largest, filesMax }, ...known }
  })
}

/**
 * Counts the requests that still run on each endpoint. The parameter `also` selects an extra step:
 * - `ages`: finds the age of each request. For that, HAProxy has to list all sessions.
 * - `transfers`: counts the uploads and downloads. HAProxy has to list all sessions for that, too.
 * - `close`: ends the requests of endpoints that are out of traffic.
 * @throws RuntimeSocketError
 */
export type CountRequests = (
  endpoints: readonly string[],
  also?: 'ages' | 'transfers' | 'close',
) => Promise<Map<string, RemainingRequests>>

/** Maximum number of endpoints for which `requestCounter` stores server names. */
const FORMER_MAX = 1024

/**
 * Returns a function that counts requests in the current worker and in all old ones. It also
 * stores the names of the HAProxy servers that had each endpoint: a server that is taken out
 * loses its address at once, but HAProxy still counts its requests by name.
 */
export function requestCounter(
  sockets: Sockets,
  clock: Clock,
  endpointsOf?: EndpointsOf,
): CountRequests {
  const formerServers = new Map<string, readonly string[]>()
  const options = { timeoutMs: TIMEOUT_MS, clock }
  return inBatches(async (endpoints, also) => {
    const { oldWorkerPids } = await showProcesses(sockets.master, clock)
    const requests = await withSession(sockets, options, session =>
      countInWorker(line => session.command(line), endpoints, also, endpointsOf, formerServers),
    )
    for (const [endpoint, { isReachable, servers }] of requests) {
      if (!isReachable) continue // it was taken out, so keep the names of its former servers
      formerServers.delete(endpoint) // so that `set` adds it as the newest
      formerServers.set(endpoint, [...servers.keys()])
      const [oldest = ''] = formerServers.keys()
      if (formerServers.size > FORMER_MAX) formerServers.delete(oldest)
    }
    for (const pid of oldWorkerPids) {
      const command = (line: string) => askMaster(sockets.master, `@!${pid} ${line}`, options)
      for (const [endpoint, old] of await countInWorker(command, endpoints, also, endpointsOf)) {
        // New clients do not reach an old worker.
        const closed = { ...old, isOpen: false, isReachable: false }
        requests.set(endpoint, sumOf(requests.get(endpoint) ?? NO_REQUESTS, closed))
      }
    }
    return requests
  })
}

/**
 * Answers all waiting calls with one look at HAProxy. Fifty services that drain together would otherwise keep the
 * agent so busy that each response is late, and they would stop without one.
 */
function inBatches(count: CountRequests): CountRequests {
  const queue = new JobQueue()
  let next: { readonly endpoints: Set<string>; readonly counts: ReturnType<CountRequests> } | undefined
  const countNext = async () => {
    await Promise.resolve() // `next` may not be set yet
    const endpoints = [...(next?.endpoints ?? [])]
    next = undefined
    return count(endpoints)
  }
  return async (endpoints, also) => {
    if (also !== undefined) return count(endpoints, also)
    next ??= { endpoints: new Set(), counts: queue.run(countNext) }
    for (const endpoint of endpoints) next.endpoints.add(endpoint)
    const counts = await next.counts
    return new Map(endpoints.map(endpoint => [endpoint, counts.get(endpoint) ?? NO_REQUESTS]))
  }
}

/** @param formerServers undefined for an old worker */
async function countInWorker(
  command: (line: string) => Promise<string>,
  endpoints: readonly string[],
  also: Parameters<CountRequests>[1],
  endpointsOf: EndpointsOf | undefined,
  formerServers?: FormerServers,
): Promise<Map<string, RemainingRequests>> {
  const states = statesAbout(await command('show servers state'), endpoints, formerServers, endpointsOf)
  const texts = { states, stat: '' }
  const commandsMax = formerServers === undefined ? OLD_WORKER_COMMANDS_MAX : undefined
  for (const line of showBackendsOf(states, commandsMax)) texts.stat += `${await command(line)}\n`
  const found = remainingRequests(texts, endpoints, formerServers, endpointsOf)
  const isBusy = [...found.values()].some(({ sessions }) => sessions > 0)
  if (also === 'close')
    await closeRequests(command, found, formerServers && parseServersState(texts.states))
  if (also === 'transfers' && isBusy) return await countTransfers(command, found)
  if (also !== 'ages' || !isBusy) return found
  const sess = await command('show sess') // contains the ages of requests
  return remainingRequests({ ...texts, sess }, endpoints, formerServers, endpointsOf)
}

/** The size of a request takes one command, so only this many requests of an endpoint are examined. */
const EXAMINED_REQUESTS_MAX = 30

async function countTransfers(
  command: (line: string) => Promise<string>,
  requests: ReadonlyMap<string, RemainingRequests>,
): Promise<Map<string, RemainingRequests>> {
  const sessions = await command('show sess')
  const counted = new Map<string, RemainingRequests>()
  for (const [endpoint, remaining] of requests) {
    const candidates = findPossibleTransfers(sessions, remaining.servers)
    let transfers = 0
    for (const { id, ageMs } of candidates.slice(0, EXAMINED_REQUESTS_MAX))
      if (isTransfer(await command(`show sess ${id}`), ageMs)) transfers++
    counted.set(endpoint, { ...remaining, transfers })
  }
  return counted
}

/**
 * Closes the sessions of the servers in `requests`. In the current worker, skips a server that is not in
 * `maint`, because its slot may already belong to a new server.
 * @param states the servers of the current worker. Undefined for an old worker, whose slots never change
 */
async function closeRequests(
  command: (line: string) => Promise<string>,
  requests: ReadonlyMap<string, RemainingRequests>,
  states: ReturnType<typeof parseServersState> | undefined,
): Promise<void> {
  for (const [server, sessions] of [...requests.values()].flatMap(({ servers }) => [...servers]))
    if (sessions > 0 && (states === undefined || states.get(server)?.admin === 'maint'))
      await command(`shutdown sessions server ${server}`)
}

export function servingPoolsQuery(sockets: Sockets, clock: Clock): QueryServingPools {
  return pools =>
    withSession(sockets, { timeoutMs: QUICK_TIMEOUT_MS, clock }, async session => {
      const worker = workerOf(await session.command('show info'))
      const serving = new Map<string, readonly string[]>()
      for (const pool of pools) {
        const [line] = showBackendsOf(await session.command(`show servers state ${pool}`))
        const addresses = line === undefined ? [] : servingIn(await session.command(line))
        // Also adds a pool whose servers all use unix sockets, but with an empty list.
        if (addresses.length > 0) serving.set(pool, addresses.filter(isIpAndPort))
      }
      return { worker, pools: serving }
    })
}

/** Reads the response to `show info`. Undefined if it lacks the pid or the uptime. */
export function workerOf(info: string): { readonly pid: number; readonly ageMs: number } | undefined {
  const [pid, seconds] = [numberIn(info, 'Pid'), numberIn(info, 'Uptime_sec')]
  return pid === undefined || seconds === undefined ? undefined : { pid, ageMs: seconds * 1_000 }
}

/** Reads the addresses of servers that are up or unchecked, have a weight, and are no backups. */
export function servingIn(csv: string): string[] {
  const isServing = (row: (column: string) => string) =>
    /^(UP|no check)/.test(row('status')) && row('bck') === '0' && row('weight') !== '0'
  return statRows(csv, row => (isServing(row) ? [row('addr')] : [])).flat()
}

function isIpAndPort(text: string): boolean {
  return /^[\d.]+:\d+$|^\[[\da-f:.]+\]:\d+$/i.test(text)
}
