import type { ObservedServer } from '../../pool/index.ts'

/**
 * The command that shows the statistics of all servers in all backends. `-1` means all, and `4` selects
 * servers only.
 */
export const SHOW_STATISTICS = 'show stat -1 4 -1'

/**
 * The maximum number of servers that are queried one by one. One query for all servers is faster in two
 * cases:
 * - more than this many servers are needed
 * - HAProxy has at most this many servers in total
 */
const SINGLE_SERVER_QUERIES_MAX = 200

/**
 * Returns the `show stat` commands that cover the servers with the given IP addresses. Querying all
 * servers can be expensive, because the 14,000 lines of a large pool amount to 4 MB.
 * @param states The response to `show servers state`.
 */
export function buildStatCommandsForIps(ips: ReadonlySet<string>, states: string): string[] {
  const commands: string[] = []
  let count = 0
  for (const [, backendId = '', serverId, ip = ''] of states.matchAll(/^(\d+) \S+ (\d+) \S+ (\S+)/gm)) {
    count++
    if (ips.has(ip)) commands.push(buildStatCommand(backendId, serverId))
  }
  return count <= SINGLE_SERVER_QUERIES_MAX || commands.length > SINGLE_SERVER_QUERIES_MAX
    ? buildStatCommandsForBackends(states)
    : commands
}

/**
 * The maximum number of backends that are queried one by one. With more backends, a single query for
 * all of them is faster.
 */
const SINGLE_BACKEND_QUERIES_MAX = 16

/**
 * Returns the `show stat` commands that cover the backends in `states`, which contains lines from
 * `show servers state`.
 */
export function buildStatCommandsForBackends(
  states: string,
  commandsMax = SINGLE_BACKEND_QUERIES_MAX,
): string[] {
  const ids = [...new Set(states.match(/^\d+(?= )/gm))]
  return ids.length > commandsMax ? [SHOW_STATISTICS] : ids.map(id => buildStatCommand(id))
}

/**
 * Returns the `show stat` command for one server, or for all servers of a backend if `serverId` is
 * omitted. The backend is addressed by ID, because a frontend can have the same name. The `#` marks the
 * number as an ID, which HAProxy could otherwise mistake for the name of a pool.
 */
export function buildStatCommand(backendId: string | number, serverId = '-1'): string {
  return `show stat #${backendId} 4 ${serverId}`
}

/** A server in the response to `show stat`. Counters restart at 0 with each reload. */
export type ServerStatistics = Readonly<ReturnType<typeof toServerStatistics>>

/**
 * A row of `show stat`, as a function that returns the value in the named column. It returns an empty
 * string if there is no such column.
 */
type StatRow = (column: string) => string

/**
 * Parses the response to `show stat`, and maps each row through `read`. Columns are accessed by name,
 * because newer HAProxy versions have more columns. A row has about a hundred cells, so rows are split
 * one at a time to save memory.
 */
export function mapStatRows<T>(csv: string, read: (row: StatRow) => T): T[] {
  const [head = '', ...rows] = csv.split('\n').filter(row => row !== '')
  const split = createRowSplitter(head)
  return rows.map(row => read(split(row)))
}

function createRowSplitter(head: string): (row: string) => StatRow {
  const names = splitCsvRow(head.replace(/^# /, ''))
  const columns = new Map(names.map((name, index) => [name, index]))
  // The half of each row after the `-` column is skipped. It holds the HTTP/2 and TLS counters.
  const usedColumnCount = columns.get('-')
  return row => {
    const cells = splitCsvRow(row, usedColumnCount)
    return column => cells[columns.get(column) ?? -1] ?? ''
  }
}

export function parseStatistics(csv: string): ServerStatistics[] {
  return mapStatRows(csv, row => (row('type') === '2' ? [toServerStatistics(row)] : [])).flat() // Type 2 is a server.
}

/** Parses the response to `show stat` into a map keyed by `backend/server`. */
export function parseStatisticsByServer(csv: string): Map<string, ServerStatistics> {
  return new Map(parseStatistics(csv).map(server => [`${server.backend}/${server.server}`, server]))
}

/** The counters of a backend in `show stat`. They restart at 0 with each reload. */
export type BackendCounters = Readonly<ReturnType<typeof toBackendCounters>>

/** The command that shows the statistics of all backends, without their servers. */
export const SHOW_BACKENDS = 'show stat -1 2 -1'

/** Parses the backend counters from the response to `SHOW_BACKENDS`. */
export function parseBackendCounters(csv: string): BackendCounters[] {
  return mapStatRows(csv, toBackendCounters)
}

/**
 * Matches the row of a backend without sessions, up to the column `bck`. As long as this part stays the
 * same, the backend has had no request, and has the same number of servers in rotation.
 */
const IDLE_BACKEND_COLUMNS = /^[^,]+,BACKEND,0,\d*,0,(?:[^,]*,){16}/

/**
 * Returns a function like `parseBackendCounters` for the successive responses of one worker. For a
 * backend that has stayed idle, it returns the same object as before, so that callers can skip it.
 */
export function createBackendParser(): (csv: string) => BackendCounters[] {
  const idle: ({ readonly start: string; readonly counters: BackendCounters } | undefined)[] = []
  return csv => {
    const [head = '', ...rows] = csv.split('\n').filter(row => row !== '')
    const split = createRowSplitter(head)
    return rows.map((row, index) => {
      const last = idle[index] // A worker always lists its backends in the same order.
      if (last !== undefined && row.startsWith(last.start)) return last.counters
      const copy = Buffer.from(row).toString() // A substring would keep the whole response in memory.
      const counters = toBackendCounters(split(copy))
      const [start] = IDLE_BACKEND_COLUMNS.exec(copy) ?? []
      idle[index] = start === undefined ? undefined : { start, counters }
      return counters
    })
  }
}

function toBackendCounters(row: StatRow) {
  const count = (column: string) => parseCount(row(column))
  const isHttp = row('mode') === 'http'
  const ended = count('stot') - count('scur')
  return {
    backend: row('pxname'),
    /** HAProxy's number for the backend, which can change with a reload. */
    id: count('iid'),
    /**
     * The requests and tunnels that are currently open, including queued requests. In TCP mode, the
     * open connections.
     */
    open: count('scur'),
    /** The number of servers that accept new requests. */
    servers: count('act'),
    /** The total number of requests that have started. In TCP mode, the number of connections. */
    requests: count('stot'),
    /**
     * The number of 5xx responses, whether from a server or from HAProxy. In TCP mode, the number of
     * connections that no server accepted.
     */
    errors: isHttp ? count('hrsp_5xx') : count('econ'),
    /**
     * The number of 4xx responses. This includes the 400 that HAProxy counts when a client disconnects.
     */
    clientErrors: count('hrsp_4xx'),
    /** The number of requests that one of the backend's rules denied or sent to a tarpit. */
    denied: count('dreq'),
    /**
     * The number of requests whose connection HAProxy closed without a response. It has to be
     * calculated, because `show stat` has no column for it.
     */
    unanswered: isHttp ? ended - countResponses(row) : 0,
    /**
     * The number of responses, whether from a server or from HAProxy. This includes the 400 that
     * HAProxy may count when a client has already disconnected.
     */
    responses: isHttp ? countResponses(row) : ended,
    /** The number of requests whose client disconnected before the response was complete. */
    clientAborts: isHttp ? count('cli_abrt') : 0,
    /**
     * HAProxy's `eresp` counter. A response that is cut off counts both here and in `serverAborts`,
     * while other failures count in only one of the two.
     */
    responseErrors: count('eresp'),
    serverAborts: count('srv_abrt'),
    /** The requests that are currently queued, because the servers have reached their `maxconn`. */
    queued: count('qcur'),
    /** The average time until a response starts, in milliseconds, over the last 1024 requests. */
    responseMs: count('rtime'),
  }
}

/**
 * The counters of a server in `show stat`. They restart at 0 with each reload, but not when a slot gets
 * a new address.
 */
export type ServerCounters = Readonly<ReturnType<typeof toServerCounters>>

/**
 * Matches the `show stat` row of a server that is in maintenance and has no sessions. Captures the
 * backend, the server's name and its total number of requests.
 */
const IDLE_MAINTENANCE_ROW = /^([^,\n]+),([^,]+),0,\d*,0,\d*,\d*,(\d+),(?:\d*,){9}MAINT.*/gm

/**
 * Parses the server counters from the response to `SHOW_STATISTICS`.
 * @param before The previous counters, keyed by `backend/server`. Servers that have been idle and in
 *   maintenance since then are omitted from the result. Most rows are such free slots, and parsing them
 *   took a third of the time on a load balancer with 30 pools.
 */
export function parseServerCounters(
  csv: string,
  before?: ReadonlyMap<string, ServerCounters>,
): ServerCounters[] {
  const changed = csv.replace(
    IDLE_MAINTENANCE_ROW,
    (line, backend: string, server: string, requests: string) => {
      const last = before?.get(`${backend}/${server}`)
      const stayedIdle =
        last?.open === 0 && last.requests === Number(requests) && last.status.startsWith('MAINT')
      return stayedIdle && !last.isBackup ? '' : line
    },
  )
  return mapStatRows(changed, toServerCounters)
}

/**
 * Removes the rows of free slots from the response to `show stat`.
 * @param isFree Returns true if the given `backend/server` is a free slot.
 */
export function withoutFreeSlots(csv: string, isFree: (server: string) => boolean): string {
  return csv.replace(IDLE_MAINTENANCE_ROW, (line, backend, server) =>
    isFree(`${backend}/${server}`) ? '' : line,
  )
}

function toServerCounters(row: StatRow) {
  const count = (column: string) => parseCount(row(column))
  const isHttp = row('mode') === 'http'
  return {
    backend: row('pxname'),
    server: row('svname'),
    /** The server's `ip:port`, or an empty string if HAProxy doesn't report it. */
    address: row('addr'),
    status: row('status'),
    isHttp,
    isBackup: row('bck') === '1',
    /**
     * True if the server is still up, but its last health check timed out. Further timeouts would take
     * it out of rotation.
     */
    isCheckLate: /^UP \d/.test(row('status')) && row('check_status').endsWith('L7TOUT'),
    open: count('scur'),
    queued: count('qcur'),
    maxconn: count('slim') || undefined,
    requests: count('stot'),
    /** The number of responses that have started. In TCP mode, the number of connections. */
    responses: isHttp ? countResponses(row) : count('stot'),
    errors: count('hrsp_5xx'),
    broken: count('eresp'),
    serverAborts: count('srv_abrt'),
    connectErrors: count('econ'),
    // Take the maximum instead of the sum, because a request that is resent to another server after a
    // bad response appears in both counters.
    retries: Math.max(count('wretr'), count('wredis')),
    clientAborts: count('cli_abrt'),
    downs: count('chkdown'),
    meanMs: count('rtime'),
  }
}

const RESPONSE_COLUMNS = ['1xx', '2xx', '3xx', '4xx', '5xx', 'other'].map(kind => `hrsp_${kind}`)

function countResponses(row: StatRow): number {
  return RESPONSE_COLUMNS.reduce((sum, column) => sum + parseCount(row(column)), 0)
}

/**
 * Counts a server's sessions that are open but aren't waiting for the server to respond. `show stat`
 * has no counters for these sessions.
 */
export interface LongSessions {
  /** Tunneled connections, such as WebSockets. */
  readonly tunnels: number
  /** Responses that are still being sent, such as event streams and downloads. */
  readonly streams: number
  /** Requests whose body the client is still sending. */
  readonly uploads: number
}

/**
 * The bit of HAProxy's analyzer `AN_RES_HTTP_XFER_BODY`, which is active from a response's headers
 * until the end of its body.
 */
const FORWARDS_BODY = 0x400_0000
/**
 * HAProxy's flags that show that a request was received completely. Version 2.6 sets `CF_EOI` on the
 * request's channel. Later versions set `SC_FL_EOI` on the client's side.
 */
const REQUEST_END = { channel: 0x4000_0000, client: 0x2 }

/** A line in the response to `show sess`. */
export interface Session {
  readonly id: string
  /** The IP address that opened the connection. */
  readonly client: string
  /** The server that handles the session, as `backend/server`. */
  readonly server: string
  /** Undefined while the request waits for its response. */
  readonly kind: keyof LongSessions | undefined
  /**
   * True if the client is holding up the session: either the server has read everything that was
   * uploaded so far, or the client isn't accepting more of the response.
   */
  readonly waitsForClient: boolean
}

/**
 * Parses the response to `show sess`. A session counts as a tunnel if HAProxy no longer analyzes either
 * direction (`an=00h`, observed in versions 2.6 and 3.2). All sessions in TCP mode therefore look like
 * tunnels.
 */
export function parseSessions(sessions: string): Session[] {
  const lines = sessions.matchAll(
    /^(\w+):(?: .*src=(\S+):\d+)?.* be=(\S+) srv=(\S+) .* rq\[f=(\w+)h[^\]]*an=(\w+)h[^\]]*\] rp\[[^\]]*an=(\w+)h[^\]]*\] \w+=\[\d+,(\w+)h.*/gm,
  )
  const has = (hex = '', flag = 0) => (Number.parseInt(hex, 16) & flag) !== 0
  return [...lines].map(
    ([line, id = '', client = '', backend, name, channel, request, response, flags]) => {
      const session = { id, client, server: `${backend}/${name}` }
      if (request === '00' && response === '00')
        return { kind: 'tunnels', waitsForClient: false, ...session }
      // A running write timer shows that data is waiting to be sent. HAProxy 2.6 reports the timer on
      // the channel, and later versions on the channel's consumer.
      if (has(response, FORWARDS_BODY))
        return {
          kind: 'streams',
          waitsForClient: /(rp\[[^\]]*wx|scf=\[[^\]]*wex)=\d/.test(line),
          ...session,
        }
      if (has(channel, REQUEST_END.channel) || has(flags, REQUEST_END.client))
        return { kind: undefined, waitsForClient: false, ...session }
      return {
        kind: 'uploads',
        waitsForClient: !/(rq\[[^\]]*wx|scb=\[[^\]]*wex)=\d/.test(line),
        ...session,
      }
    },
  )
}

/** Counts the long sessions of each `backend/server` in the response to `show sess`. */
export function parseLongSessions(sessions: string): Map<string, LongSessions> {
  const countsByServer = new Map<string, LongSessions>()
  for (const { server, kind } of parseSessions(sessions)) {
    const counts = countsByServer.get(server) ?? { tunnels: 0, streams: 0, uploads: 0 }
    countsByServer.set(server, kind === undefined ? counts : { ...counts, [kind]: counts[kind] + 1 })
  }
  return countsByServer
}

/** Counts a server's requests and tunnels that are in progress or queued. */
export function countOpenSessions(server: ServerStatistics | undefined): number {
  return server === undefined ? 0 : server.traffic.sessions + server.traffic.queued
}

/**
 * Adds the session counts from the response to `show stat` to the entries of `servers`, which are keyed
 * by `backend/server`.
 */
export function addSessionCounts(servers: Map<string, ObservedServer>, stat: string): void {
  for (const [key, statistics] of parseStatisticsByServer(stat)) {
    const server = servers.get(key)
    // The spread comes last, because V8 would create a separate hidden class for each object literal
    // that starts with a spread.
    if (server !== undefined) servers.set(key, { sessions: countOpenSessions(statistics), ...server })
  }
}

function toServerStatistics(row: StatRow) {
  return {
    /** For example `web`, or `web.unsafe` for requests that may be unsafe to retry. */
    backend: row('pxname'),
    /** For example `slot1`, or a member's name. */
    server: row('svname'),
    /** The server's `ip:port`, or undefined if HAProxy doesn't report it. */
    address: row('addr') === '' ? undefined : row('addr'),
    /** For example `UP`, `DOWN 1/2`, `MAINT`, `DRAIN` or `no check`. */
    status: row('status'),
    weight: parseCount(row('weight')),
    /**
     * The time since the server last changed between UP and DOWN, in milliseconds. Undefined if it
     * never changed.
     */
    statusAgeMs: parseSecondsToMs(row('lastchg')),
    check: toCheckResult(row),
    traffic: toTrafficStatistics(row),
  }
}

/**
 * The `check_duration` that HAProxy reports for a result that didn't come from a health check. It is -1
 * as an unsigned 64-bit integer.
 */
const NO_DURATION = '18446744073709551615'

function toCheckResult(row: StatRow) {
  const code = row('check_code')
  const tookMs = row('check_duration')
  return {
    /** HAProxy's name for the result, such as `L7OK`. Empty before the first check. */
    status: row('check_status').replace(/^\* /, ''), // The prefix `* ` means that a check is in progress.
    /** The HTTP status of the check's response, or undefined if there was no HTTP response. */
    code: code === '' ? undefined : parseCount(code),
    tookMs: tookMs === '' || tookMs === NO_DURATION ? undefined : parseCount(tookMs),
    /** HAProxy's message, for example `Connection refused`. */
    words: (row('last_chk') || row('check_desc')).slice(0, MESSAGE_LENGTH_MAX),
    failed: parseCount(row('chkfail')),
  }
}

function toTrafficStatistics(row: StatRow) {
  return {
    /** The number of requests in progress. */
    sessions: parseCount(row('scur')),
    /** The number of queued requests that only this server can handle. */
    queued: parseCount(row('qcur')),
    /** New sessions in the last second. */
    perSecond: parseCount(row('rate')),
    requests: parseCount(row('req_tot') || row('stot')),
    errors5xx: parseCount(row('hrsp_5xx')),
    connectErrors: parseCount(row('econ')),
    responseErrors: parseCount(row('eresp')),
    retries: parseCount(row('wretr')),
    redispatches: parseCount(row('wredis')),
    /** The time since the last request, in milliseconds. Undefined if there was no request. */
    quietMs: parseSecondsToMs(row('lastsess')),
    /** The average time until a response starts, in milliseconds, over the last 1024 requests. */
    responseMs: parseCount(row('rtime')),
    /** The average duration of a whole session, in milliseconds, over the last 1024 requests. */
    totalMs: parseCount(row('ttime')),
  }
}

const MESSAGE_LENGTH_MAX = 256

function splitCsvRow(row: string, countMax?: number): string[] {
  if (!row.includes('"')) return row.split(',', countMax)
  return [...row.matchAll(/(?:^|,)(?:"((?:[^"]|"")*)"|([^,]*))/g)].map(([, quoted, plain]) =>
    quoted === undefined ? (plain ?? '') : quoted.replaceAll('""', '"'),
  )
}

/** Parses a numeric cell. Returns 0 if the cell is empty, negative or not a number. */
function parseCount(text: string): number {
  const value = Number(text)
  return Number.isFinite(value) && value >= 0 ? value : 0
}

/**
 * Converts a cell in seconds to milliseconds. Returns undefined for -1, which HAProxy reports if the
 * event hasn't happened yet.
 */
function parseSecondsToMs(text: string): number | undefined {
  return /^\d{1,12}$/.test(text) ? Number(text) * 1000 : undefined
}

/**
 * An entry in the response to `show table`, which describes one client: an IPv4 address or an IPv6
 * network.
 */
export interface ClientTableEntry {
  readonly address: string
  readonly connections: number
  /**
   * The number of requests in the last minute that had an `X-Forwarded-For` header, although the
   * address isn't a trusted proxy.
   */
  readonly forwarded: number
}

/**
 * Parses the response to `show table`. Each row's `counterOf` returns the value of a counter such as
 * `gpc0`, or 0 if the row has no such counter.
 */
export function parseTableRows(table: string): { key: string; counterOf: (name: string) => number }[] {
  return [...table.matchAll(/ key=(?:::ffff:)?(\S+)( .*)/g)].map(([, key = '', data = '']) => ({
    key,
    counterOf: name => parseCount(new RegExp(` ${name}(?:\\(\\d+\\))?=(\\d+)`).exec(data)?.[1] ?? ''),
  }))
}

export function parseClientTable(table: string): ClientTableEntry[] {
  return parseTableRows(table).map(({ key, counterOf }) => ({
    address: key,
    connections: counterOf('conn_cur'),
    forwarded: counterOf('gpc0_rate'),
  }))
}
