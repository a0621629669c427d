/**
 * Frees a server whose workers all wait for one visitor, who sends his uploads or reads his responses slowly.
 * HAProxy's rules cannot tell him from a slow phone. The difference is that the server answers nobody else.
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

/** A visitor in a pool, as the stick tables of `turns.ts` have him. */
export interface PoolVisitor {
  readonly address: string
  readonly pool: string
}

/** One slow request is an ordinary visitor, even if the server has only one worker. */
const SLOW_MIN = 2
/** Only the visitors with the most open requests are looked at. */
const SUSPECTS_MAX = 5

/** The requests that block a server, and the keys of their visitor. No key if he is not known for certain. */
interface Blocker {
  readonly sessions: readonly Session[]
  readonly keys: readonly string[]
}

/**
 * Ends the requests of the visitor who has the most slow ones, and limits him to one request in that pool.
 * HAProxy 2.6 closes a download only when the client has taken its buffer, or after `timeout client`.
 * @param silent the servers that have stopped answering, as `backend/server`
 * @param proxies the trusted networks. Their sessions do not show the visitor, so all slow ones end
 * @returns the pools in which requests were ended, each with the visitor who is now limited, if there is one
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
  // Only a session that was open before and after is certainly counted in the table.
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
  /** The open requests, without WebSockets and event streams. */
  readonly open: number
}

/** Lists the visitors who have the most open requests, and are not limited yet. */
export async function flooders(haproxy: RuntimeSession): Promise<Flooder[]> {
  const show = async (table: string) => tableRows(await haproxy.command(`show table ${table}`))
  const limited = (await show(LIMITED_TABLE)).map(({ key }) => key)
  return (await show(`${TURNS_TABLE} data.conn_cur ge ${FLOOD_REQUESTS_MIN}`))
    .map(({ key, counterOf }) => ({ key, open: counterOf('conn_cur') - counterOf('gpt0') }))
    .filter(({ key, open }) => open >= FLOOD_REQUESTS_MIN && !limited.includes(key))
    .sort((a, b) => b.open - a.open)
    .slice(0, SUSPECTS_MAX)
}

/** Reads a key of the stick tables of `turns.ts`. */
export function poolVisitorOf(key: string): PoolVisitor {
  const [address = '', pool = ''] = key.split('@')
  return { address, pool }
}

/** @param entries the rows of the pool's visitors who have open requests */
function blockerOf(
  sessions: readonly Session[],
  entries: readonly Visitor[],
  isProxy: (ip: string) => boolean,
): Blocker | undefined {
  const longCount = sessions.filter(({ kind }) => kind !== undefined).length
  // A server with many other long sessions has no small number of workers. It is silent for another reason.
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
    // Behind a proxy, only those slow sessions are certainly his for which the others have too few requests.
    const others = entries.filter(entry => !own.includes(entry))
    const uploadCount = proxied.filter(isUpload).length - openIn(others.filter(hasUploadKey))
    if (blocks(Math.max(uploadCount, proxied.length - openIn(others))))
      return { sessions: proxied, keys: keysOf(own, proxied) }
  }
  const mayBeOfOne = suspects.some(([, own]) => blocks(Math.min(proxied.length, openIn(own))))
  return mayBeOfOne ? { sessions: proxied, keys: [] } : undefined
}

/** Returns the keys to limit. A visitor who has only slow uploads still gets his pages. */
function keysOf(own: readonly Visitor[], slow: readonly Session[]): string[] {
  const uploads = slow.every(isUpload) ? own.filter(hasUploadKey) : []
  return (uploads.length > 0 ? uploads : own).map(({ address: key }) => key)
}

const isSlow = ({ waitsForClient }: Session) => waitsForClient
const isUpload = ({ kind }: Session) => kind === 'uploads'
export const isUploadKey = (key: string) => key.split('@')[2] === 'upload'
const hasUploadKey = ({ address: key }: Visitor) => isUploadKey(key)
const openIn = (entries: readonly Visitor[]) => sumOf(entries, 'connections')

/** Returns the bytes of an IPv4 address, or of an IPv6 /64 network. */
export function networkOf(address: string): string | undefined {
  return ipToBytes(canonicalIp(address) ?? '')
    ?.subarray(0, 8)
    .join()
}
