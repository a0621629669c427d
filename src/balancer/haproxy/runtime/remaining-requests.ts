import { formatAddress, sumOf } from '../../../base/tools/index.ts'
import type { ObservedServer } from '../../pool/index.ts'
import { parseServersState } from './commands.ts'
import {
  parseSessions,
  parseStatisticsByServer,
  countOpenSessions,
  withoutFreeSlots,
} from './statistics.ts'

/** HAProxy's unfinished requests to one address. */
export interface RemainingRequests {
  /** The number of requests and tunnels that are in progress or queued. */
  readonly sessions: number
  /**
   * The `sessions` count, broken down by `backend/server`. It includes servers that previously had this
   * address.
   */
  readonly servers: ReadonlyMap<string, number>
  /**
   * The age of each request in milliseconds, accurate to one second. An age includes the time for which
   * the connection was idle before the request. Empty if the ages are unknown.
   */
  readonly agesMs: readonly number[]
  /**
   * How many of the requests are uploads or downloads that are still making progress. 0 if transfers
   * weren't counted.
   */
  readonly transfers: number
  /**
   * The time since the last request, in milliseconds. Undefined if there was no request or the time is
   * unknown.
   */
  readonly quietMs: number | undefined
  /** True if a server with this address is `ready`, so that new clients can reach it. */
  readonly isOpen: boolean
  /**
   * True if a server with this address isn't in maintenance, so that at least clients with sticky
   * sessions can reach it.
   */
  readonly isReachable: boolean
}

/**
 * Maps each `ip:port` to the HAProxy servers that previously had this address, and that may still have
 * open requests to it.
 */
export type FormerServers = ReadonlyMap<string, readonly string[]>

/**
 * Returns the `ip:port` endpoints that a member announces for an HAProxy server, given as
 * `backend/server`. The result is undefined unless the user's template changed or omitted the port, so
 * that the server's address in HAProxy differs from the announced address.
 */
export type EndpointResolver = (server: string) => readonly string[] | undefined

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
 * @param texts The responses to `show servers state`, `show stat -1 4 -1` and, if ages are needed,
 *   `show sess`.
 * @param former The HAProxy servers that previously had each endpoint's address. Their requests are
 *   counted only if the endpoint now has no server, or only servers in maintenance. Their state and
 *   `quietMs` are ignored, because these servers may have a different address by now.
 * @returns The requests to each endpoint, keyed by `ip:port`.
 */
export function countRemainingRequests(
  texts: { readonly states: string; readonly stat: string; readonly sess?: string },
  endpoints: readonly string[],
  former: FormerServers = new Map(),
  endpointsOf?: EndpointResolver,
): Map<string, RemainingRequests> {
  const servers = [...parseServersState(texts.states)].flatMap(([server, state]) =>
    (endpointsOf?.(server) ?? [formatAddress(state)]).map(endpoint => ({ server, state, endpoint })),
  )
  const byEndpoint = Map.groupBy(servers, ({ endpoint }) => endpoint)
  const names = new Set(servers.map(({ server }) => server))
  const statistics = parseStatisticsByServer(withoutFreeSlots(texts.stat, server => !names.has(server)))
  const ages = parseSessionAges(texts.sess ?? '')
  const requestsOn = (server: string, state?: ObservedServer): RemainingRequests => {
    const sessions = countOpenSessions(statistics.get(server))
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
    const sum = sumRemainingRequests(current)
    if (sum.isReachable) return [endpoint, sum]
    const formerServers = (former.get(endpoint) ?? []).filter(server => !sum.servers.has(server))
    return [endpoint, sumRemainingRequests([sum, ...formerServers.map(server => requestsOn(server))])]
  })
  return new Map(counts)
}

/**
 * Returns the lines of `show servers state` that `countRemainingRequests` needs for these endpoints.
 */
export function filterStatesByEndpoints(
  states: string,
  endpoints: readonly string[],
  former: FormerServers = new Map(),
  endpointsOf?: EndpointResolver,
): string {
  const wanted = new Set(endpoints.flatMap(endpoint => [endpoint, ...(former.get(endpoint) ?? [])]))
  const lines: string[] = []
  for (const { 0: line, 1: backend, 2: name, 3: ip = '', 4: port } of states.matchAll(
    SERVER_ADDRESS_LINE,
  )) {
    const server = `${backend}/${name}`
    const serverEndpoints = endpointsOf?.(server) ?? [formatAddress({ ip, port: Number(port) })]
    if (wanted.has(server) || serverEndpoints.some(endpoint => wanted.has(endpoint))) lines.push(line)
  }
  return lines.join('\n')
}

/**
 * Matches a server's line in `show servers state`, and captures be_name, srv_name, srv_addr and
 * srv_port.
 */
const SERVER_ADDRESS_LINE = /^\d+ (\S+) \S+ (\S+) (\S+)(?: \S+){13} (\S+)/gm

export function sumRemainingRequests(parts: readonly RemainingRequests[]): RemainingRequests {
  const servers = new Map<string, number>()
  for (const part of parts)
    for (const [server, sessions] of part.servers)
      servers.set(server, sessions + (servers.get(server) ?? 0))
  const quietTimes = parts.flatMap(({ quietMs }) => quietMs ?? [])
  return {
    sessions: sumOf(parts, 'sessions'),
    servers,
    agesMs: parts.flatMap(({ agesMs }) => agesMs),
    transfers: sumOf(parts, 'transfers'),
    quietMs: quietTimes.length === 0 ? undefined : Math.min(...quietTimes),
    isOpen: parts.some(({ isOpen }) => isOpen),
    isReachable: parts.some(({ isReachable }) => isReachable),
  }
}

/**
 * The minimum average rate at which a request counts as an upload or download. It is the same as the
 * default of Apache's mod_reqtimeout, and event streams and long polls stay below it. A transfer that
 * stalls later is ended by HAProxy's own timeouts.
 */
const TRANSFER_BYTES_PER_SECOND_MIN = 500
/**
 * The minimum age at which a request can count as a transfer. The average data rate of a younger
 * request isn't meaningful, because its headers alone can push the rate above
 * `TRANSFER_BYTES_PER_SECOND_MIN`.
 */
const TRANSFER_MS_MIN = 3_000

/**
 * Parses the response to `show sess`, and returns the requests to `servers` that are old enough to be
 * transfers, excluding WebSockets. Requests that are waiting for their client come first, because they
 * are the most likely to be transfers.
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

/**
 * Returns true if a session counts as an upload or download, because its average rate in one direction
 * is at least `TRANSFER_BYTES_PER_SECOND_MIN`.
 * @param details The response to `show sess ID`.
 */
export function isTransfer(details: string, ageMs: number): boolean {
  const { requestBytes, responseBytes } = parseTransferredBytes(details)
  return Math.max(requestBytes, responseBytes) >= (ageMs / 1_000) * TRANSFER_BYTES_PER_SECOND_MIN
}

/**
 * Parses how much a session has received from its client and from its server. HAProxy 3.2 reports this
 * for each channel as `total=`, and 3.5 for each stream connector as `in=`.
 * @param details The response to `show sess ID`.
 */
export function parseTransferredBytes(details: string) {
  const bytesOf = (pattern: RegExp) => Number(pattern.exec(details)?.[1] ?? 0)
  return {
    requestBytes: bytesOf(/\b(?:req=.* total|scf=.* in)=(\d+)/),
    responseBytes: bytesOf(/\b(?:res=.* total|scb=.* in)=(\d+)/),
  }
}

/**
 * Parses the response to `show sess`.
 * @returns The ages of the sessions in milliseconds, keyed by `backend/server`.
 */
export function parseSessionAges(text: string): Map<string, number[]> {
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

/**
 * Parses the response to `show sess`.
 * @returns The age of each client's oldest session in milliseconds, keyed by the client's `ip:port`.
 */
export function parseSessionAgesByClient(text: string): Map<string, number> {
  const ages = new Map<string, number>()
  for (const [, client = '', age = ''] of text.matchAll(
    /^0x[0-9a-f]+: proto=tcpv[46] src=(\S+) .*?\bage=(\w+)/gm,
  ))
    ages.set(client, Math.max(ages.get(client) ?? 0, parseAge(age) ?? 0))
  return ages
}

const UNIT_MS: Readonly<Record<string, number>> = { d: 86_400_000, h: 3_600_000, m: 60_000, s: 1_000 }

/**
 * Converts an age in HAProxy's format, such as `42s`, `1m3s` or `2d4h`, to milliseconds. Returns
 * undefined for any other string.
 */
function parseAge(text: string): number | undefined {
  if (!/^(?:\d{1,6}[dhms]){1,4}$/.test(text)) return undefined
  const parts = [...text.matchAll(/(\d+)([dhms])/g)]
  return parts.reduce((sum, [, count, unit]) => sum + Number(count) * (UNIT_MS[unit ?? ''] ?? 0), 0)
}
