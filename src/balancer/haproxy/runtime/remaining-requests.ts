import { formatAddress, groupBy } from '../../../base/tools/index.ts'
import type { ObservedServer } from '../../pool/index.ts'
import { parseServersState } from './commands.ts'
import { parseSessions, statisticsByServer, sessionsOn } from './statistics.ts'

/** HAProxy's unfinished requests to one address. */
export interface RemainingRequests {
  /** Number of running and waiting requests and tunnels. */
  readonly sessions: number
  /**
   * The count in `sessions`, split by `backend/server`. Includes servers that had the address before.
   */
  readonly servers: ReadonlyMap<string, number>
  /**
   * The age of each request in ms, precise to a second. It includes the time for which the connection
   * was idle before the request. Empty if unknown.
   */
  readonly agesMs: readonly number[]
  /** How many of the requests are uploads or downloads that are still moving. 0 unless they were counted. */
  readonly transfers: number
  /** Time since the last request, ms. Undefined if there was none, or if unknown. */
  readonly quietMs: number | undefined
  /** A server with the address is ready, so new clients reach it. */
  readonly isOpen: boolean
  /** A server with the address is not in maintenance, so at least sticky clients reach it. */
  readonly isReachable: boolean
}

/** Maps `ip:port` to servers that had the address before, and may still have its requests. */
export type FormerServers = ReadonlyMap<string, readonly string[]>

/**
 * A user's template can give a member's server another port, or no port. For such a `backend/server`,
 * this function returns each `ip:port` that the member really announces. It returns undefined for all
 * other servers.
 */
export type EndpointsOf = (server: string) => readonly string[] | undefined

export const NO_REQUESTS: RemainingRequests = {
  sessions: 0,
  servers: new Map(),
  agesMs: [],
  transfers: 0,
  quietMs: undefined,
  isOpen: false,
  isReachable: false,
}

/**
 * Counts the unfinished requests of one HAProxy worker.
 * @param texts responses to `show servers state`, `show stat -1 4 -1` and, for ages, `show sess`
 * @param former the servers that had each endpoint before. They are used only if the endpoint now has no
 * server, or only servers in maintenance. Their state and `quietMs` are ignored, because they may have
 * another address now
 * @returns the requests to each endpoint, by `ip:port`
 */
export function remainingRequests(
  texts: { readonly states: string; readonly stat: string; readonly sess?: string },
  endpoints: readonly string[],
  former: FormerServers = new Map(),
  endpointsOf?: EndpointsOf,
): Map<string, RemainingRequests> {
  const servers = [...parseServersState(texts.states)].flatMap(([server, state]) =>
    (endpointsOf?.(server) ?? [formatAddress(state)]).map(endpoint => ({ server, state, endpoint })),
  )
  const byEndpoint = groupBy(servers, ({ endpoint }) => endpoint)
  const statistics = statisticsByServer(texts.stat)
  const ages = parseAges(texts.sess ?? '')
  const requestsOn = (server: string, state?: ObservedServer): RemainingRequests => {
    const sessions = sessionsOn(statistics.get(server))
    return {
      sessions,
      servers: new Map([[server, sessions]]),
      agesMs: ages.get(server) ?? [],
      transfers: 0,
      quietMs: state && statistics.get(server)?.traffic.quietMs,
      isOpen: state?.admin === 'ready',
      isReachable: state !== undefined && state.admin !== 'maint',
    }
  }
  const counts = endpoints.map((endpoint): [string, RemainingRequests] => {
    const current = (byEndpoint.get(endpoint) ?? []).map(({ server, state }) =>
      requestsOn(server, state),
    )
    const sum = current.reduce(sumOf, NO_REQUESTS)
    if (sum.isReachable) return [endpoint, sum]
    const formerServers = (former.get(endpoint) ?? []).filter(server => !sum.servers.has(server))
    return [endpoint, formerServers.map(server => requestsOn(server)).reduce(sumOf, sum)]
  })
  return new Map(counts)
}

/** Returns the lines of `show servers state` that `remainingRequests` needs for these endpoints. */
export function statesAbout(
  states: string,
  endpoints: readonly string[],
  former: FormerServers = new Map(),
  endpointsOf?: EndpointsOf,
): string {
  const wanted = new Set(endpoints.flatMap(endpoint => [endpoint, ...(former.get(endpoint) ?? [])]))
  const lines: string[] = []
  for (const { 0: line, 1: backend, 2: name, 3: ip = '', 4: port } of states.matchAll(ADDRESS)) {
    const server = `${backend}/${name}`
    const own = endpointsOf?.(server) ?? [formatAddress({ ip, port: Number(port) })]
    if (wanted.has(server) || own.some(endpoint => wanted.has(endpoint))) lines.push(line)
  }
  return lines.join('\n')
}

/** A line of `show servers state`. The groups are be_name, srv_name, srv_addr and srv_port. */
const ADDRESS = /^\d+ (\S+) \S+ (\S+) (\S+)(?: \S+){13} (\S+)/gm

export function sumOf(a: RemainingRequests, b: RemainingRequests): RemainingRequests {
  const servers = new Map(a.servers)
  for (const [server, sessions] of b.servers) servers.set(server, sessions + (servers.get(server) ?? 0))
  const quietTimes = [a.quietMs, b.quietMs].filter(ms => ms !== undefined)
  return {
    sessions: a.sessions + b.sessions,
    servers,
    agesMs: [...a.agesMs, ...b.agesMs],
    transfers: a.transfers + b.transfers,
    quietMs: quietTimes.length === 0 ? undefined : Math.min(...quietTimes),
    isOpen: a.isOpen || b.isOpen,
    isReachable: a.isReachable || b.isReachable,
  }
}

/**
 * A request is an upload or a download if it has averaged this rate, which is also the default of Apache's
 * mod_reqtimeout. Event streams and long polls stay below it. HAProxy's own timeouts end a transfer that stalls.
 */
const TRANSFER_BYTES_PER_SECOND_MIN = 500
/** The rate of a younger request says little, because its headers alone may exceed the minimum. */
const TRANSFER_MS_MIN = 3_000

/**
 * Reads `show sess`, and returns the requests to these servers that are old enough to be transfers. Those
 * that are waiting for their client come first, because they are the most likely ones. WebSockets are left out.
 */
export function findPossibleTransfers(
  text: string,
  servers: ReadonlyMap<string, unknown>,
): { readonly id: string; readonly ageMs: number }[] {
  const ages = new Map<string, number | undefined>()
  for (const [, id = '', age = ''] of text.matchAll(/^(0x[0-9a-f]+): .*?\bage=(\w+)/gm))
    ages.set(id, parseAge(age))
  return parseSessions(text)
    .filter(({ server, kind }) => servers.has(server) && kind !== 'tunnels')
    .sort((a, b) => Number(b.waitsForClient) - Number(a.waitsForClient))
    .map(({ id }) => ({ id, ageMs: ages.get(id) ?? 0 }))
    .filter(({ ageMs }) => ageMs >= TRANSFER_MS_MIN)
}

/** @param details the response to `show sess ID`, which has the bytes of each direction as `total=` */
export function isTransfer(details: string, ageMs: number): boolean {
  const totals = [...details.matchAll(/\btotal=(\d+)/g)].map(([, bytes]) => Number(bytes))
  return Math.max(0, ...totals) >= (ageMs / 1_000) * TRANSFER_BYTES_PER_SECOND_MIN
}

/** Reads `show sess`. @returns the ages of the sessions by `backend/server`, ms */
export function parseAges(text: string): Map<string, number[]> {
  const ages = new Map<string, number[]>()
  for (const line of text.split('\n')) {
    const [, backend, server, age = ''] =
      /^0x[0-9a-f]+: .*? be=(\S+) srv=(\S+) .*?\bage=(\w{2,20})(?: |$)/.exec(line) ?? []
    const ageMs = parseAge(age)
    const key = `${backend}/${server}`
    if (ageMs === undefined) continue
    if (!ages.has(key)) ages.set(key, [])
    ages.get(key)?.push(ageMs)
  }
  return ages
}

/** Reads `show sess`. @returns the age of each client's oldest session by `ip:port`, ms */
export function parseClientAges(text: string): Map<string, number> {
  const ages = new Map<string, number>()
  for (const [, client = '', age = ''] of text.matchAll(
    /^0x[0-9a-f]+: proto=tcpv[46] src=(\S+) .*?\bage=(\w+)/gm,
  ))
    ages.set(client, Math.max(ages.get(client) ?? 0, parseAge(age) ?? 0))
  return ages
}

const UNIT_MS: Readonly<Record<string, number>> = { d: 86_400_000, h: 3_600_000, m: 60_000, s: 1_000 }

/** Reads an age as HAProxy writes it, for example `42s`, `1m3s` or `2d4h`. */
function parseAge(text: string): number | undefined {
  if (!/^(?:\d{1,6}[dhms]){1,4}$/.test(text)) return undefined
  const parts = [...text.matchAll(/(\d+)([dhms])/g)]
  return parts.reduce((sum, [, count, unit]) => sum + Number(count) * (UNIT_MS[unit ?? ''] ?? 0), 0)
}
