/**
 * Frees a server whose workers are all tied up by one client that uploads or downloads slowly.
 * HAProxy's rules can't distinguish such a client from a phone on a slow connection. What gives it away
 * is that the server stops responding to everyone else.
 */
import { canonicalIp, groupBy, ipToBytes, networkTest, sumOf } from '../../../base/tools/index.ts'
import { poolOf } from '../../pool/index.ts'
import { LIMITED_TABLE, TURNS_TABLE } from '../config/config.ts'
import { FLOOD_REQUESTS_MIN, OFFENCES } from '../file/turns.ts'
import {
  parseSessions,
  parseVisitors,
  type Session,
  tableRows,
  type Visitor,
} from '../runtime/statistics.ts'
import type { RuntimeSession } from './runtime-socket.ts'

/** A client's address and a pool, which together form a key in the stick tables of `turns.ts`. */
export interface PoolVisitor {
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
export async function limitBlockingVisitors(
  haproxy: RuntimeSession,
  silent: ReadonlySet<string>,
  proxies: readonly string[],
): Promise<{ pool: string; address: string | undefined }[]> {
  const readSessions = async () =>
    parseSessions(await haproxy.command('show sess')).filter(({ server }) => silent.has(server))
  const earlier = await readSessions()
  if (earlier.filter(isSlow).length < SLOW_MIN) return []
  const entries = parseVisitors(await haproxy.command(`show table ${TURNS_TABLE} data.conn_cur gt 0`))
  // A session is only certain to be counted in the stick table if it was open both before and after the
  // table was read.
  const ids = new Set(earlier.map(({ id }) => id))
  const sessions = (await readSessions()).filter(({ id }) => ids.has(id))
  const freed = []
  for (const [pool, ofPool] of groupBy(sessions, ({ server }) => poolOf(server))) {
    const open = entries.filter(({ address: key }) => poolVisitorOf(key).pool === pool)
    const found = blockerOf(ofPool, open, networkTest(proxies))
    if (found === undefined) continue
    for (const key of found.keys) await limit(haproxy, key, 'blocked')
    await Promise.all(found.sessions.map(({ id }) => haproxy.command(`shutdown session ${id}`)))
    freed.push({ pool, address: found.keys.map(poolVisitorOf)[0]?.address })
  }
  return freed
}

export interface LimitedVisitor extends PoolVisitor {
  readonly offence: keyof typeof OFFENCES
}

/** Limits a client by adding its stick table key to `LIMITED_TABLE`, together with the reason. */
export async function limit(
  haproxy: RuntimeSession,
  key: string,
  offence: LimitedVisitor['offence'],
): Promise<void> {
  await haproxy.command(`set table ${LIMITED_TABLE} key ${key} data.gpt0 ${OFFENCES[offence]}`)
}

export async function limitedVisitors(haproxy: RuntimeSession): Promise<LimitedVisitor[]> {
  return tableRows(await haproxy.command(`show table ${LIMITED_TABLE}`)).map(({ key, counterOf }) => ({
    ...poolVisitorOf(key),
    offence: counterOf('gpt0') === OFFENCES.flooded ? 'flooded' : 'blocked',
  }))
}

export interface Flooder {
  readonly key: string
  /** The number of open requests, excluding WebSockets and event streams. */
  readonly open: number
}

/** Lists the clients that have the most open requests and aren't limited yet. */
export async function flooders(haproxy: RuntimeSession): Promise<Flooder[]> {
  const show = async (table: string) => tableRows(await haproxy.command(`show table ${table}`))
  const limited = (await show(LIMITED_TABLE)).map(({ key }) => key)
  return (await show(`${TURNS_TABLE} data.conn_cur ge ${FLOOD_REQUESTS_MIN}`))
    .map(({ key, counterOf }) => ({ key, open: counterOf('conn_cur') - counterOf('gpt0') }))
    .filter(({ key, open }) => open >= FLOOD_REQUESTS_MIN && !limited.includes(key))
    .sort((a, b) => b.open - a.open)
    .slice(0, SUSPECTS_MAX)
}

/** Parses a key from the stick tables of `turns.ts`, which starts with `address@pool`. */
export function poolVisitorOf(key: string): PoolVisitor {
  const [address = '', pool = ''] = key.split('@')
  return { address, pool }
}

/**
 * Finds the client whose slow requests block a pool's servers. Returns undefined if there is no such
 * client.
 * @param entries the stick table rows of the pool's clients that have open requests
 */
function blockerOf(
  sessions: readonly Session[],
  entries: readonly Visitor[],
  isProxy: (ip: string) => boolean,
): Blocker | undefined {
  const longCount = sessions.filter(({ kind }) => kind !== undefined).length
  // Slow sessions must make up at least half of the long-running sessions. A server that handles many
  // other long sessions isn't short of workers, so it must be silent for another reason.
  const blocks = (slowCount: number) => slowCount >= SLOW_MIN && 2 * slowCount >= longCount
  const suspects = [...groupBy(entries, ({ address: key }) => poolVisitorOf(key).address)]
    .sort(([, a], [, b]) => openIn(b) - openIn(a))
    .slice(0, SUSPECTS_MAX)
  const proxied = sessions.filter(session => isSlow(session) && isProxy(session.client))
  for (const [address, own] of suspects) {
    const network = networkOf(address)
    const direct = sessions.filter(
      session => networkOf(session.client) === network && !isProxy(session.client),
    )
    const slow = direct.filter(isSlow)
    if (blocks(slow.length)) return { sessions: direct, keys: keysOf(own, slow) }
    // Sessions from a proxy don't reveal the client. Only attribute to this client the slow sessions
    // that the other clients' open requests can't account for.
    const others = entries.filter(entry => !own.includes(entry))
    const uploadCount = proxied.filter(isUpload).length - openIn(others.filter(hasUploadKey))
    if (blocks(Math.max(uploadCount, proxied.length - openIn(others))))
      return { sessions: proxied, keys: keysOf(own, proxied) }
  }
  const mayBeOfOne = suspects.some(([, own]) => blocks(Math.min(proxied.length, openIn(own))))
  return mayBeOfOne ? { sessions: proxied, keys: [] } : undefined
}

/**
 * Returns the stick table keys to limit. If a client's only slow requests are uploads, only its uploads
 * are limited, so that it can still load pages.
 */
function keysOf(own: readonly Visitor[], slow: readonly Session[]): string[] {
  const uploads = slow.every(isUpload) ? own.filter(hasUploadKey) : []
  return (uploads.length > 0 ? uploads : own).map(({ address: key }) => key)
}

const isSlow = ({ waitsForClient }: Session) => waitsForClient
const isUpload = ({ kind }: Session) => kind === 'uploads'
export const isUploadKey = (key: string) => key.split('@')[2] === 'upload'
const hasUploadKey = ({ address: key }: Visitor) => isUploadKey(key)
const openIn = (entries: readonly Visitor[]) => sumOf(entries, 'connections')

/**
 * Returns a string that identifies a client's network: the whole address for IPv4, or the /64 prefix
 * for IPv6.
 */
export function networkOf(address: string): string | undefined {
  return ipToBytes(canonicalIp(address) ?? '')
    ?.subarray(0, 8)
    .join()
}
