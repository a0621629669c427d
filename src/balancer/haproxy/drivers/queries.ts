import { type Clock, JobQueue } from '../../../base/tools/index.ts'
import { CLIENTS_TABLE } from '../config/config.ts'
import { NEARLY_FULL } from '../file/client-protection.ts'
import {
  type LongSessions,
  parseLongSessions,
  parseServerCounters,
  parseStatistics,
  parseClientTable,
  type ServerCounters,
  type ServerStatistics,
  SHOW_STATISTICS,
  buildStatCommand,
  buildStatCommandsForBackends,
  mapStatRows,
  type ClientTableEntry,
  withoutFreeSlots,
} from '../runtime/statistics.ts'
import {
  type EndpointResolver,
  type FormerServers,
  findPossibleTransfers,
  isTransfer,
  NO_REQUESTS,
  parseSessionAgesByClient,
  type RemainingRequests,
  countRemainingRequests,
  filterStatesByEndpoints,
  sumRemainingRequests,
} from '../runtime/remaining-requests.ts'
import { parseInfoNumber, parseServersState } from '../runtime/commands.ts'
import type { FileLimit } from '../plan/layout.ts'
import { readRealWeights } from './real-weights.ts'
import type { QueryServingPools } from './request-queue.ts'
import { type LimitedClient, listLimitedClients } from './blocking-clients.ts'
import { queryProcesses } from './haproxy-process.ts'
import { askMaster, type Sockets, withSession } from './runtime-socket.ts'

const TIMEOUT_MS = 2_000
/** The shorter timeout for urgent queries to HAProxy. A client may be waiting for the result. */
const QUICK_TIMEOUT_MS = 1_000
/**
 * The maximum number of statistics commands to send to an old worker, for which every command needs a
 * separate connection. Two are enough for the backends of one pool.
 */
const OLD_WORKER_COMMANDS_MAX = 2

/**
 * Reads the health check results and the traffic of all servers from the current worker.
 * @throws RuntimeSocketError
 */
export function readServerStatistics(
  sockets: Sockets,
  clock: Clock,
  endpointsOf: EndpointResolver,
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
 * Reads the servers' counters from the current worker.
 * @param before the result of an earlier call. If it came from the same worker, free slots whose
 *   counters haven't changed are omitted.
 * @param backends the IDs of the backends to read. Defaults to all of them.
 * @throws RuntimeSocketError
 */
export function readServerCounters(
  sockets: Sockets,
  clock: Clock,
  endpointsOf: EndpointResolver,
  before?: { readonly pid: number | undefined; readonly rows: ReadonlyMap<string, ServerCounters> },
  backends?: readonly number[],
): Promise<{ readonly pid: number | undefined; readonly servers: readonly ServerCounters[] }> {
  return withSession(sockets, { timeoutMs: QUICK_TIMEOUT_MS, clock }, async session => {
    const pid = parseInfoNumber(await session.command('show info'), 'Pid')
    const previousRows = before?.pid === pid ? before?.rows : undefined
    const lines = backends?.map(id => buildStatCommand(id)) ?? [SHOW_STATISTICS]
    const responses = await Promise.all(lines.map(line => session.command(line)))
    const servers = responses
      .flatMap(csv => parseServerCounters(csv, previousRows))
      .map(row => {
        const address = endpointsOf(`${row.backend}/${row.server}`)?.[0]
        return address === undefined ? row : { ...row, address }
      })
    return { pid, servers }
  })
}

/**
 * Counts the long-running sessions of each `backend/server`. This makes HAProxy list all of its
 * sessions.
 * @throws RuntimeSocketError
 */
export function readLongSessions(sockets: Sockets, clock: Clock): Promise<Map<string, LongSessions>> {
  return withSession(sockets, { timeoutMs: TIMEOUT_MS, clock }, async session =>
    parseLongSessions(await session.command('show sess')),
  )
}

/**
 * Lists the clients that are still connected to workers from before a reload.
 * @returns the age of each client's oldest session in milliseconds, keyed by the client's `ip:port`
 * @throws RuntimeSocketError
 */
export async function readOldWorkerSessionAges(
  { master }: Sockets,
  clock: Clock,
): Promise<Map<string, number>> {
  const { oldWorkerPids } = await queryProcesses(master, clock)
  const texts: string[] = []
  for (const pid of oldWorkerPids)
    texts.push(await askMaster(master, `@!${pid} show sess`, { timeoutMs: TIMEOUT_MS, clock }))
  return parseSessionAgesByClient(texts.join('\n'))
}

/**
 * Clients that may need an operator's attention, such as the client with the most connections, and
 * proxies that are missing from `trusted_proxies`.
 */
export interface NotableClients {
  /**
   * Set while HAProxy is near its connection limit. `largest` is the client with the most connections.
   */
  readonly full:
    | {
        readonly used: number
        readonly max: number
        readonly largest: ClientTableEntry | undefined
        /**
         * The open file limit, if that limit is what determines `max`. In that case, raising
         * `max_connections` has no effect.
         */
        readonly filesMax?: number | undefined
      }
    | undefined
  /** Addresses that may be proxies, but are not in `trusted_proxies`. */
  readonly proxies: readonly ClientTableEntry[]
  /**
   * The clients that blocked or flooded a server, and are now limited to a few requests in its pool.
   */
  readonly limited: readonly LimitedClient[]
  /** The number of addresses that connected in the last minute. */
  readonly addressCount: number
}

/**
 * Reads the `NotableClients` from HAProxy's stick table of clients. No clients are listed if a custom
 * template lacks that table.
 * @throws RuntimeSocketError
 */
export function readNotableClients(
  sockets: Sockets,
  clock: Clock,
  fileLimit?: FileLimit,
): Promise<NotableClients> {
  return withSession(sockets, { timeoutMs: QUICK_TIMEOUT_MS, clock }, async session => {
    const show = (filter: string) => session.command(`show table ${CLIENTS_TABLE} data.${filter}`)
    const table = await show('gpc0_rate gt 0')
    const known = {
      proxies: parseClientTable(table),
      limited: await listLimitedClients(session),
      addressCount: Number(/\bused:(\d+)/.exec(table)?.[1] ?? 0),
    }
    const info = await session.command('show info')
    const used = parseInfoNumber(info, 'CurrConns') ?? 0
    const max = parseInfoNumber(info, 'Maxconn') ?? 0
    // Already report HAProxy as full at 95% of the `NEARLY_FULL` threshold. At the threshold, HAProxy
    // starts to limit each IP address's connections, which can keep the total just below it.
    if (max === 0 || used < max * NEARLY_FULL * 0.95) return { full: undefined, ...known }
    const large = parseClientTable(await show(`conn_cur gt ${Math.floor(max / 20)}`))
    const [largest] = large.sort((a, b) => b.connections - a.connections)
    // Only blame the open file limit if HAProxy's `maxconn` equals the number of connections that the
    // limit allows. A custom template can set a different `maxconn`.
    const filesMax = fileLimit?.allowed === max ? fileLimit.filesMax : undefined
    return { full: { used, max, largest, filesMax }, ...known }
  })
}

/**
 * Counts the requests that are still in progress on each endpoint. The `also` parameter selects an
 * additional step:
 * - `ages`: determines the age of each request, which makes HAProxy list all sessions
 * - `transfers`: counts the uploads and downloads, which also makes HAProxy list all sessions
 * - `close`: aborts the requests of endpoints that are out of rotation
 * @throws RuntimeSocketError
 */
export type CountRequests = (
  endpoints: readonly string[],
  also?: 'ages' | 'transfers' | 'close',
) => Promise<Map<string, RemainingRequests>>

/** The maximum number of endpoints whose HAProxy server names `createRequestCounter` remembers. */
const REMEMBERED_ENDPOINTS_MAX = 1024

/**
 * Returns a function that counts requests across the current worker and all old workers. The function
 * remembers which HAProxy servers each endpoint was assigned to. This is needed because a removed
 * server loses its address immediately, while HAProxy still counts its requests under the server's
 * name.
 */
export function createRequestCounter(
  sockets: Sockets,
  clock: Clock,
  endpointsOf?: EndpointResolver,
): CountRequests {
  const formerServers = new Map<string, readonly string[]>()
  const options = { timeoutMs: TIMEOUT_MS, clock }
  return batchCalls(async (endpoints, also) => {
    const { oldWorkerPids } = await queryProcesses(sockets.master, clock)
    const requests = await withSession(sockets, options, session =>
      countRequestsInWorker(line => session.command(line), endpoints, also, endpointsOf, formerServers),
    )
    for (const [endpoint, { isReachable, servers }] of requests) {
      if (!isReachable) continue // the endpoint was removed, so keep its remembered server names
      formerServers.delete(endpoint) // so that `set` inserts it as the newest entry
      formerServers.set(endpoint, [...servers.keys()])
      const [oldest = ''] = formerServers.keys()
      if (formerServers.size > REMEMBERED_ENDPOINTS_MAX) formerServers.delete(oldest)
    }
    for (const pid of oldWorkerPids) {
      const command = (line: string) => askMaster(sockets.master, `@!${pid} ${line}`, options)
      for (const [endpoint, old] of await countRequestsInWorker(
        command,
        endpoints,
        also,
        endpointsOf,
      )) {
        // New clients never reach an old worker.
        const closed = { ...old, isOpen: false, isReachable: false }
        requests.set(endpoint, sumRemainingRequests([requests.get(endpoint) ?? NO_REQUESTS, closed]))
      }
    }
    return requests
  })
}

/**
 * Wraps `count` so that all pending calls share a single query to HAProxy. Otherwise, fifty services
 * draining at once would keep the agent so busy that every result arrived late, and the services would
 * stop without waiting for it.
 */
function batchCalls(count: CountRequests): CountRequests {
  const queue = new JobQueue()
  let next: { readonly endpoints: Set<string>; readonly counts: ReturnType<CountRequests> } | undefined
  const countNext = async () => {
    await Promise.resolve() // yield first, because `next` may not be assigned yet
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

/**
 * Counts the requests that are in progress on each endpoint in one HAProxy worker.
 * @param formerServers the servers that previously had each endpoint's address. Pass this only for the
 *   current worker, and omit it for a worker from before a reload
 */
async function countRequestsInWorker(
  command: (line: string) => Promise<string>,
  endpoints: readonly string[],
  extraAction: Parameters<CountRequests>[1],
  endpointsOf: EndpointResolver | undefined,
  formerServers?: FormerServers,
): Promise<Map<string, RemainingRequests>> {
  const states = filterStatesByEndpoints(
    await command('show servers state'),
    endpoints,
    formerServers,
    endpointsOf,
  )
  const texts = { states, stat: '' }
  const commandsMax = formerServers === undefined ? OLD_WORKER_COMMANDS_MAX : undefined
  for (const line of buildStatCommandsForBackends(states, commandsMax))
    texts.stat += `${await command(line)}\n`
  const requestsByEndpoint = countRemainingRequests(texts, endpoints, formerServers, endpointsOf)
  const isBusy = [...requestsByEndpoint.values()].some(({ sessions }) => sessions > 0)
  if (extraAction === 'close')
    await closeRequests(command, requestsByEndpoint, formerServers && parseServersState(texts.states))
  if (extraAction === 'transfers' && isBusy) return await addTransferCounts(command, requestsByEndpoint)
  if (extraAction !== 'ages' || !isBusy) return requestsByEndpoint
  const sess = await command('show sess') // contains the ages of requests
  return countRemainingRequests({ ...texts, sess }, endpoints, formerServers, endpointsOf)
}

/**
 * The maximum number of requests to examine per endpoint, because reading each request's size takes a
 * separate command.
 */
const EXAMINED_REQUESTS_MAX = 30

async function addTransferCounts(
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
 * Closes the sessions of the servers in `requests`. In the current worker, a server that isn't in
 * `maint` is skipped, because its slot may already belong to a new server.
 * @param states the current worker's servers, or undefined for an old worker, whose slots never change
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

export function createServingPoolsQuery(sockets: Sockets, clock: Clock): QueryServingPools {
  return pools =>
    withSession(sockets, { timeoutMs: QUICK_TIMEOUT_MS, clock }, async session => {
      const worker = parseWorkerInfo(await session.command('show info'))
      const serving = new Map<string, readonly string[]>()
      for (const pool of pools) {
        const [line] = buildStatCommandsForBackends(await session.command(`show servers state ${pool}`))
        const addresses = line === undefined ? [] : parseServingAddresses(await session.command(line))
        // A pool whose servers all use Unix sockets is still included, with an empty list.
        if (addresses.length > 0) serving.set(pool, addresses.filter(isIpAndPort))
      }
      return { worker, pools: serving }
    })
}

/** Parses the response to `show info`. Returns undefined if the PID or the uptime is missing. */
export function parseWorkerInfo(
  info: string,
): { readonly pid: number; readonly ageMs: number } | undefined {
  const pid = parseInfoNumber(info, 'Pid')
  const seconds = parseInfoNumber(info, 'Uptime_sec')
  return pid === undefined || seconds === undefined ? undefined : { pid, ageMs: seconds * 1_000 }
}

/**
 * Parses HAProxy's CSV statistics, and returns the addresses of the servers that can take requests.
 * These are up or unchecked, have a nonzero weight, and aren't `backup` servers.
 */
export function parseServingAddresses(csv: string): string[] {
  const isServing = (row: (column: string) => string) =>
    /^(UP|no check)/.test(row('status')) && row('bck') === '0' && row('weight') !== '0'
  return mapStatRows(csv, row => (isServing(row) ? [row('addr')] : [])).flat()
}

function isIpAndPort(text: string): boolean {
  return /^[\d.]+:\d+$|^\[[\da-f:.]+\]:\d+$/i.test(text)
}
