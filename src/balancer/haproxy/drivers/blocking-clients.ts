/**
 * Frees a server whose workers are all tied up by one client that uploads or downloads slowly.
 * HAProxy's rules can't distinguish such a client from a phone on a slow connection. What gives it away
 * is that the server stops responding to everyone else.
 */
import { canonicalIp, ipToBytes, createNetworkMatcher, sumOf } from '../../../base/tools/index.ts'
import { poolOf } from '../../pool/index.ts'
import { LIMITED_TABLE, TURNS_TABLE } from '../config/config.ts'
import { FLOOD_REQUESTS_MIN, OFFENSES } from '../file/request-limits.ts'
import {
  parseSessions,
  parseClientTable,
  type Session,
  parseTableRows,
  type ClientTableEntry,
} from '../runtime/statistics.ts'
import type { RuntimeSession } from './runtime-socket.ts'

/**
 * A client's address and a pool, which together form a key in the stick tables of `request-limits.ts`.
 */
export interface PoolClient {
  readonly address: string
  readonly pool: string
}

/**
 * The minimum number of slow requests for a client to count as blocking a server. A single slow request
 * is normal, even if the server has only one worker.
 */
const SLOW_MIN = 2
/** How many clients are examined, starting with the client that has the most open requests. */
const SUSPECTS_MAX = 5

/**
 * The requests that block a server, and the stick table keys of the client that sent them. `keys` is
 * empty if the client can't be identified with certainty.
 */
interface Blocker {
  readonly sessions: readonly Session[]
  readonly keys: readonly string[]
}

/**
 * Aborts the requests of the client that has the most slow requests, and limits that client to one
 * request at a time in the pool. HAProxy 2.6 only closes a download once the client has read the
 * buffered data, or after `timeout client`.
 * @param silent the servers that stopped responding, as `backend/server`
 * @param proxies the trusted proxies' networks. A session from a proxy doesn't reveal the client, so
 *   all slow sessions from proxies are aborted.
 * @returns the pools in which requests were aborted, each with the address of the client that is now
 *   limited, if any
 * @throws RuntimeSocketError
 */
export async function limitBlockingClients(
  haproxy: RuntimeSession,
  silent: ReadonlySet<string>,
  proxies: readonly string[],
): Promise<{ pool: string; address: string | undefined }[]> {
  const readSessions = async () =>
    parseSessions(await haproxy.command('show sess')).filter(({ server }) => silent.has(server))
  const earlier = await readSessions()
  if (earlier.filter(isSlow).length < SLOW_MIN) return []
  const entries = parseClientTable(
    await haproxy.command(`show table ${TURNS_TABLE} data.conn_cur gt 0`),
  )
  // Read the sessions again, and keep only those that were open both before and after the stick table
  // was read. Only these sessions are certain to be included in the table's counts.
  const ids = new Set(earlier.map(({ id }) => id))
  const sessions = (await readSessions()).filter(({ id }) => ids.has(id))
  const freed = []
  for (const [pool, poolSessions] of Map.groupBy(sessions, ({ server }) => poolOf(server))) {
    const open = entries.filter(({ address: key }) => parseClientKey(key).pool === pool)
    const blocker = findBlockingClient(poolSessions, open, createNetworkMatcher(proxies))
    if (blocker === undefined) continue
    for (const key of blocker.keys) await limitClient(haproxy, key, 'blocked')
    await Promise.all(blocker.sessions.map(({ id }) => haproxy.command(`shutdown session ${id}`)))
    freed.push({ pool, address: blocker.keys.map(parseClientKey)[0]?.address })
  }
  return freed
}

export interface LimitedClient extends PoolClient {
  readonly offence: keyof typeof OFFENSES
}

/** Limits a client by adding its stick table key to `LIMITED_TABLE`, together with the reason. */
export async function limitClient(
  haproxy: RuntimeSession,
  key: string,
  offence: LimitedClient['offence'],
): Promise<void> {
  await haproxy.command(`set table ${LIMITED_TABLE} key ${key} data.gpt0 ${OFFENSES[offence]}`)
}

export async function listLimitedClients(haproxy: RuntimeSession): Promise<LimitedClient[]> {
  return parseTableRows(await haproxy.command(`show table ${LIMITED_TABLE}`)).map(
    ({ key, counterOf }) => ({
      ...parseClientKey(key),
      offence: counterOf('gpt0') === OFFENSES.flooded ? 'flooded' : 'blocked',
    }),
  )
}

export interface Flooder {
  readonly key: string
  /** The number of open requests, excluding WebSockets and event streams. */
  readonly open: number
}

/** Lists the clients that have the most open requests and aren't limited yet. */
export async function listFloodingClients(haproxy: RuntimeSession): Promise<Flooder[]> {
  const show = async (table: string) => parseTableRows(await haproxy.command(`show table ${table}`))
  const limited = (await show(LIMITED_TABLE)).map(({ key }) => key)
  return (await show(`${TURNS_TABLE} data.conn_cur ge ${FLOOD_REQUESTS_MIN}`))
    .map(({ key, counterOf }) => ({ key, open: counterOf('conn_cur') - counterOf('gpt0') }))
    .filter(({ key, open }) => open >= FLOOD_REQUESTS_MIN && !limited.includes(key))
    .sort((a, b) => b.open - a.open)
    .slice(0, SUSPECTS_MAX)
}

/** Parses a key from the stick tables of `request-limits.ts`, which starts with `address@pool`. */
export function parseClientKey(key: string): PoolClient {
  const [address = '', pool = ''] = key.split('@')
  return { address, pool }
}

/**
 * Finds the client whose slow requests block a pool's servers. Returns undefined if there is no such
 * client.
 * @param entries the stick table rows of the pool's clients that have open requests
 */
function findBlockingClient(
  sessions: readonly Session[],
  entries: readonly ClientTableEntry[],
  isProxy: (ip: string) => boolean,
): Blocker | undefined {
  const longCount = sessions.filter(({ kind }) => kind !== undefined).length
  // A client counts as blocking only if its slow sessions are at least half of all long-running
  // sessions. If the server handles many other long sessions, it isn't short of workers, so it must
  // have stopped responding for another reason.
  const blocks = (slowCount: number) => slowCount >= SLOW_MIN && 2 * slowCount >= longCount
  const suspects = [...Map.groupBy(entries, ({ address: key }) => parseClientKey(key).address)]
    .sort(([, a], [, b]) => countOpenRequests(b) - countOpenRequests(a))
    .slice(0, SUSPECTS_MAX)
  const proxied = sessions.filter(session => isSlow(session) && isProxy(session.client))
  for (const [address, own] of suspects) {
    const network = toNetworkKey(address)
    const direct = sessions.filter(
      session => toNetworkKey(session.client) === network && !isProxy(session.client),
    )
    const slow = direct.filter(isSlow)
    if (blocks(slow.length)) return { sessions: direct, keys: chooseKeysToLimit(own, slow) }
    // A session that comes through a proxy doesn't reveal its client. To avoid blaming this client
    // wrongly, count only the slow sessions that can't belong to anyone else: the proxies' slow
    // sessions minus the open requests of all other clients.
    const others = entries.filter(entry => !own.includes(entry))
    const uploadCount = proxied.filter(isUpload).length - countOpenRequests(others.filter(hasUploadKey))
    if (blocks(Math.max(uploadCount, proxied.length - countOpenRequests(others))))
      return { sessions: proxied, keys: chooseKeysToLimit(own, proxied) }
  }
  const mayBeOneClient = suspects.some(([, own]) =>
    blocks(Math.min(proxied.length, countOpenRequests(own))),
  )
  return mayBeOneClient ? { sessions: proxied, keys: [] } : undefined
}

/**
 * Returns the stick table keys to limit. If a client's only slow requests are uploads, only its uploads
 * are limited, so that it can still load pages.
 */
function chooseKeysToLimit(
  clientEntries: readonly ClientTableEntry[],
  slow: readonly Session[],
): string[] {
  const uploads = slow.every(isUpload) ? clientEntries.filter(hasUploadKey) : []
  return (uploads.length > 0 ? uploads : clientEntries).map(({ address: key }) => key)
}

const isSlow = ({ waitsForClient }: Session) => waitsForClient
const isUpload = ({ kind }: Session) => kind === 'uploads'
export const isUploadKey = (key: string) => key.split('@')[2] === 'upload'
const hasUploadKey = ({ address: key }: ClientTableEntry) => isUploadKey(key)
const countOpenRequests = (entries: readonly ClientTableEntry[]) => sumOf(entries, 'connections')

/**
 * Returns a string that identifies a client's network: the whole address for IPv4, or the /64 prefix
 * for IPv6.
 */
export function toNetworkKey(address: string): string | undefined {
  return ipToBytes(canonicalIp(address) ?? '')
    ?.subarray(0, 8)
    .join()
}
