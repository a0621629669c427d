import type { ObservedServer } from '../../pool/index.ts'

/** Shows all servers of all backends: -1 means all, and 4 means only servers. */
export const SHOW_STATISTICS = 'show stat -1 4 -1'

/**
 * The maximum number of servers that are queried one by one. One query for all servers is faster in two
 * cases:
 * - more than this many servers are needed
 * - HAProxy has at most this many servers in total
 */
const SINGLE_QUESTIONS_MAX = 200

/**
 * Returns the `show stat` commands for the servers with these IP addresses. A query for all servers can
 * be expensive: the 14,000 lines of a large pool are 4 MB.
 * @param states the response to `show servers state`
 */
export function showStatisticsOf(ips: ReadonlySet<string>, states: string): string[] {
  const commands: string[] = []
  let count = 0
  for (const [, backendId = '', serverId, ip = ''] of states.matchAll(/^(\d+) \S+ (\d+) \S+ (\S+)/gm)) {
    count++
    if (ips.has(ip)) commands.push(showServer(backendId, serverId))
  }
  return count <= SINGLE_QUESTIONS_MAX || commands.length > SINGLE_QUESTIONS_MAX
    ? showBackendsOf(states)
    : commands
}

/** For more backends, one query for all is faster. */
const SINGLE_BACKENDS_MAX = 16

/** Returns the `show stat` commands for the backends in these lines of `show servers state`. */
export function showBackendsOf(states: string, commandsMax = SINGLE_BACKENDS_MAX): string[] {
  const ids = [...new Set(states.match(/^\d+(?= )/gm))]
  return ids.length > commandsMax ? [SHOW_STATISTICS] : ids.map(id => showServer(id))
}

/**
 * Asks by id, because a frontend can have a backend's name. Without `#`, HAProxy would prefer a pool whose name is that number.
 * @param serverId default: all
 */
function showServer(backendId: string, serverId = '-1'): string {
  return `show stat #${backendId} 4 ${serverId}`
}

/** A server in the response to `show stat`. Counters restart at 0 with each reload. */
export type ServerStatistics = Readonly<ReturnType<typeof statisticsOf>>

/** A row of `show stat`: returns the text in a column. Empty if there is no such column. */
type StatRow = (column: string) => string

/**
 * Reads `show stat` by column names, because newer versions have more columns. `read` gets one row after the
 * other, so the hundred cells of each row are not all in memory at once.
 */
export function statRows<T>(csv: string, read: (row: StatRow) => T): T[] {
  const [head = '', ...rows] = csv.split('\n').filter(row => row !== '')
  const names = cellsOf(head.replace(/^# /, ''))
  const columns = new Map(names.map((name, index) => [name, index]))
  const used = columns.get('-') // half of each row follows this column: the counters of HTTP/2 and TLS
  return rows.map(row => {
    const cells = cellsOf(row, used)
    return read(column => cells[columns.get(column) ?? -1] ?? '')
  })
}

export function parseStatistics(csv: string): ServerStatistics[] {
  return statRows(csv, row => (row('type') === '2' ? [statisticsOf(row)] : [])).flat() // 2: a server
}

/** Reads the response to `show stat`. The keys are `backend/server`. */
export function statisticsByServer(csv: string): Map<string, ServerStatistics> {
  return new Map(parseStatistics(csv).map(server => [`${server.backend}/${server.server}`, server]))
}

/** The counters of a backend in `show stat`. They restart at 0 with each reload. */
export type BackendCounters = Readonly<ReturnType<typeof countersOf>>

/** Shows all backends, without their servers. */
export const SHOW_BACKENDS = 'show stat -1 2 -1'

/** Reads the counters from the response to `show stat`. */
export function parseBackends(csv: string): BackendCounters[] {
  return statRows(csv, countersOf)
}

function countersOf(row: StatRow) {
  const count = (column: string) => numberIn(row(column))
  const isHttp = row('mode') === 'http'
  const ended = count('stot') - count('scur')
  return {
    backend: row('pxname'),
    /** Requests and tunnels that are open now, also requests that wait. In mode tcp: connections. */
    open: count('scur'),
    /** Servers that take new requests. */
    servers: count('act'),
    /** Requests that have begun. In mode tcp: connections. */
    requests: count('stot'),
    /** Responses with 5xx, from a server or from HAProxy. In mode tcp: connections that no server took. */
    errors: isHttp ? count('hrsp_5xx') : count('econ'),
    /** Responses with 4xx. This includes the 400 that HAProxy counts for a client that has left. */
    clientErrors: count('hrsp_4xx'),
    /** Requests that a rule of the backend has denied, or has sent to a tarpit. */
    denied: count('dreq'),
    /**
     * Requests whose connection HAProxy has closed without a response. `show stat` has no column for
     * them.
     */
    unanswered: isHttp ? ended - responsesIn(row) : 0,
    /**
     * Answers from a server or from HAProxy. This includes the 400 that HAProxy may count for a client
     * that has already left.
     */
    responses: isHttp ? responsesIn(row) : ended,
    /** Requests whose client has left before the end of the response. */
    clientAborts: isHttp ? count('cli_abrt') : 0,
    /**
     * HAProxy's `eresp`. A response that breaks off counts both here and in `serverAborts`. Other
     * failures count in only one of the two.
     */
    responseErrors: count('eresp'),
    serverAborts: count('srv_abrt'),
    /** Requests that wait now, because the servers have reached their `maxconn`. */
    queued: count('qcur'),
    /** Average time until the response began, ms, over the last 1024 requests. */
    responseMs: count('rtime'),
  }
}

/** The counters of a server in `show stat`. They restart at 0 with each reload, but not if a slot gets another address. */
export type ServerCounters = Readonly<ReturnType<typeof serverCountersOf>>

/** A server in maintenance without a session. The groups are its backend, its name and its number of requests. */
const RESTING_SERVER = /^([^,\n]+),([^,]+),0,\d*,0,\d*,\d*,(\d+),(?:\d*,){9}MAINT.*/gm

/**
 * Reads the counters from the response to `SHOW_STATISTICS`.
 * @param before the last counters, by `backend/server`. A server that has rested in maintenance since then is
 *   left out. Most lines are such free slots, and reading them took a third of the time of a balancer with 30 pools
 */
export function parseServers(
  csv: string,
  before?: ReadonlyMap<string, ServerCounters>,
): ServerCounters[] {
  const changed = csv.replace(
    RESTING_SERVER,
    (line, backend: string, server: string, requests: string) => {
      const last = before?.get(`${backend}/${server}`)
      const hasRested =
        last?.open === 0 && last.requests === Number(requests) && last.status.startsWith('MAINT')
      return hasRested && !last.isBackup ? '' : line
    },
  )
  return statRows(changed, serverCountersOf)
}

/** Removes the free slots from the response to `show stat`. @param isFree gets `backend/server` */
export function withoutFreeSlots(csv: string, isFree: (server: string) => boolean): string {
  return csv.replace(RESTING_SERVER, (line, backend, server) =>
    isFree(`${backend}/${server}`) ? '' : line,
  )
}

function serverCountersOf(row: StatRow) {
  const count = (column: string) => numberIn(row(column))
  const isHttp = row('mode') === 'http'
  return {
    backend: row('pxname'),
    server: row('svname'),
    /** `ip:port`. Empty if HAProxy does not tell it. */
    address: row('addr'),
    status: row('status'),
    isHttp,
    isBackup: row('bck') === '1',
    /** The server is up, but its last check has timed out. More such checks would take it out. */
    isCheckLate: /^UP \d/.test(row('status')) && row('check_status').endsWith('L7TOUT'),
    open: count('scur'),
    queued: count('qcur'),
    maxconn: count('slim') || undefined,
    requests: count('stot'),
    /** Responses that have begun. In mode tcp: connections. */
    responses: isHttp ? responsesIn(row) : count('stot'),
    errors: count('hrsp_5xx'),
    broken: count('eresp'),
    serverAborts: count('srv_abrt'),
    connectErrors: count('econ'),
    // A request that is sent again to another server after a bad response counts as both.
    retries: Math.max(count('wretr'), count('wredis')),
    clientAborts: count('cli_abrt'),
    downs: count('chkdown'),
    meanMs: count('rtime'),
  }
}

const RESPONSE_COLUMNS = ['1xx', '2xx', '3xx', '4xx', '5xx', 'other'].map(kind => `hrsp_${kind}`)

function responsesIn(row: StatRow): number {
  return RESPONSE_COLUMNS.reduce((sum, column) => sum + numberIn(row(column)), 0)
}

/** The sessions of a server that are not waiting for its response. `show stat` has no counter for them. */
export interface LongSessions {
  /** WebSockets, for example. */
  readonly tunnels: number
  /** Responses that have begun, such as event streams and downloads. */
  readonly streams: number
  /** Requests whose body the client is still sending. */
  readonly uploads: number
}

/** HAProxy's analyser `AN_RES_HTTP_XFER_BODY`. It runs from the headers of a response to its end. */
const FORWARDS_BODY = 0x400_0000
/**
 * HAProxy's flags that show that a request was received completely. Version 2.6 sets `CF_EOI` on the
 * request's channel. Later versions set `SC_FL_EOI` on the client's side.
 */
const REQUEST_END = { channel: 0x4000_0000, client: 0x2 }

/** A line in the response to `show sess`. */
export interface Session {
  readonly id: string
  /** The address that has opened the connection. */
  readonly client: string
  /** `backend/server` */
  readonly server: string
  /** Undefined while the request waits for its response. */
  readonly kind: keyof LongSessions | undefined
  /** True if the server has read all that has come of an upload, or the client does not take more of a response. */
  readonly waitsForClient: boolean
}

/**
 * Reads the response to `show sess`. In a tunnel, HAProxy analyses neither direction any more (`an=00h`; seen in
 * versions 2.6 and 3.2). All sessions in mode tcp look like tunnels.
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
      // A write timer runs while data waits. Version 2.6 shows it on the channel, and later ones on its consumer.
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
  const found = new Map<string, LongSessions>()
  for (const { server, kind } of parseSessions(sessions)) {
    const counts = found.get(server) ?? { tunnels: 0, streams: 0, uploads: 0 }
    found.set(server, kind === undefined ? counts : { ...counts, [kind]: counts[kind] + 1 })
  }
  return found
}

/** Counts running and waiting requests and tunnels. */
export function sessionsOn(server: ServerStatistics | undefined): number {
  return server === undefined ? 0 : server.traffic.sessions + server.traffic.queued
}

/** Adds the sessions in the response to `show stat` to the servers. The keys are `backend/server`. */
export function addStatistics(servers: Map<string, ObservedServer>, stat: string): void {
  for (const [key, found] of statisticsByServer(stat)) {
    const server = servers.get(key)
    // The spread is last, because V8 would give each object that begins with one a class of its own.
    if (server !== undefined) servers.set(key, { sessions: sessionsOn(found), ...server })
  }
}

function statisticsOf(row: StatRow) {
  return {
    /** For example `web`, or `web.unsafe` for requests that may be unsafe to retry. */
    backend: row('pxname'),
    /** For example `slot1`, or a member's name. */
    server: row('svname'),
    /** `ip:port`. Undefined if HAProxy does not tell it. */
    address: row('addr') === '' ? undefined : row('addr'),
    /** For example `UP`, `DOWN 1/2`, `MAINT`, `DRAIN` or `no check`. */
    status: row('status'),
    weight: numberIn(row('weight')),
    /** Time since the last change between UP and DOWN, ms. Undefined if there was none. */
    statusAgeMs: millisecondsIn(row('lastchg')),
    check: checkOf(row),
    traffic: trafficOf(row),
  }
}

/** The `check_duration` of a result that does not come from a check. It is -1 as an unsigned number. */
const NO_DURATION = '18446744073709551615'

function checkOf(row: StatRow) {
  const [code, tookMs] = [row('check_code'), row('check_duration')]
  return {
    /** HAProxy's name for the result, such as `L7OK`. Empty before the first check. */
    status: row('check_status').replace(/^\* /, ''), // `* ` means: a check is running
    /** The HTTP status of the response. Undefined without one. */
    code: code === '' ? undefined : numberIn(code),
    tookMs: tookMs === '' || tookMs === NO_DURATION ? undefined : numberIn(tookMs),
    /** HAProxy's message, for example `Connection refused`. */
    words: (row('last_chk') || row('check_desc')).slice(0, MESSAGE_LENGTH_MAX),
    failed: numberIn(row('chkfail')),
  }
}

function trafficOf(row: StatRow) {
  return {
    /** Number of running requests. */
    sessions: numberIn(row('scur')),
    /** Number of waiting requests that only this server can take. */
    queued: numberIn(row('qcur')),
    /** New sessions in the last second. */
    perSecond: numberIn(row('rate')),
    requests: numberIn(row('req_tot') || row('stot')),
    errors5xx: numberIn(row('hrsp_5xx')),
    connectErrors: numberIn(row('econ')),
    responseErrors: numberIn(row('eresp')),
    retries: numberIn(row('wretr')),
    redispatches: numberIn(row('wredis')),
    /** Time since the last request, ms. Undefined if there was none. */
    quietMs: millisecondsIn(row('lastsess')),
    /** Average time until the response began, ms, over the last 1024 requests. */
    responseMs: numberIn(row('rtime')),
    /** Average time of the whole session, ms, over the last 1024 requests. */
    totalMs: numberIn(row('ttime')),
  }
}

const MESSAGE_LENGTH_MAX = 256

function cellsOf(row: string, countMax?: number): string[] {
  if (!row.includes('"')) return row.split(',', countMax)
  return [...row.matchAll(/(?:^|,)(?:"((?:[^"]|"")*)"|([^,]*))/g)].map(([, quoted, plain]) =>
    quoted === undefined ? (plain ?? '') : quoted.replaceAll('""', '"'),
  )
}

/** Returns 0 for an empty or negative cell. */
function numberIn(text: string): number {
  const value = Number(text)
  return Number.isFinite(value) && value >= 0 ? value : 0
}

/** Converts seconds to milliseconds. HAProxy writes -1 if nothing has happened yet. */
function millisecondsIn(text: string): number | undefined {
  return /^\d{1,12}$/.test(text) ? Number(text) * 1000 : undefined
}

/** An entry in the response to `show table`: one visitor's address, or one IPv6 network. */
export interface Visitor {
  readonly address: string
  readonly connections: number
  /** Requests in the last minute that came with `X-Forwarded-For`, although the address is not trusted. */
  readonly forwarded: number
}

/** Reads the response to `show table`. `counterOf` returns a counter of a row, such as `gpc0`, or 0. */
export function tableRows(table: string): { key: string; counterOf: (name: string) => number }[] {
  return [...table.matchAll(/ key=(?:::ffff:)?(\S+)( .*)/g)].map(([, key = '', data = '']) => ({
    key,
    counterOf: name => numberIn(new RegExp(` ${name}(?:\\(\\d+\\))?=(\\d+)`).exec(data)?.[1] ?? ''),
  }))
}

export function parseVisitors(table: string): Visitor[] {
  return tableRows(table).map(({ key, counterOf }) => ({
    address: key,
    connections: counterOf('conn_cur'),
    forwarded: counterOf('gpc0_rate'),
  }))
}
