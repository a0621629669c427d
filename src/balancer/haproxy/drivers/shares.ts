/** Reads and renews the shares of visitors, which the lines of `turns.ts` count. */
import { networkTest } from '../../../base/tools/index.ts'
import { poolOf } from '../../pool/index.ts'
import { LIMITED_TABLE, TURNS_TABLE } from '../config/config.ts'
import { OFFENCES, UNANSWERED } from '../file/turns.ts'
import { parseBackends, parseSessions, type Session, tableRows } from '../runtime/statistics.ts'
import { isUploadKey, networkOf, type PoolVisitor, poolVisitorOf } from './blocking-visitors.ts'
import type { RuntimeSession } from './runtime-socket.ts'

export interface Share extends PoolVisitor {
  readonly key: string
  /** The requests that count against the share. */
  readonly used: number
}

/** A slower upload trickles. */
const UPLOAD_BYTES_PER_S_MIN = 32_000
/** The limit of uploads whose speed is read in one look. */
const UPLOADS_MAX = 200

/** Lists the shares that are half used, so that they can grow before a request waits. After a flood, any use counts. */
export async function usedShares(haproxy: RuntimeSession): Promise<Share[]> {
  const show = async (table: string) => tableRows(await haproxy.command(`show table ${table}`))
  const shares = (await show(`${TURNS_TABLE} data.gpc0 ge ${UNANSWERED.uploads / 2}`))
    .map(({ key, counterOf }) => ({ key, used: counterOf('gpc0') - counterOf('gpc1') }))
    .filter(({ key, used }) => 2 * used >= UNANSWERED[isUploadKey(key) ? 'uploads' : 'requests'])
  for (const { key } of await show(`${LIMITED_TABLE} data.gpt0 eq ${OFFENCES.flooded}`))
    for (const { counterOf } of await show(`${TURNS_TABLE} key ${key}`))
      if (counterOf('gpc0') + counterOf('gpc1') > 0)
        shares.push({ key, used: Math.max(counterOf('gpc0'), counterOf('conn_cur')) })
  return shares.map(share => ({ ...share, ...poolVisitorOf(share.key) }))
}

/**
 * Clears the counts, unless HAProxy's queue shows that the servers are full. Uploads that trickle go on counting,
 * because a probe shows only one free worker, and such an upload would keep it.
 * @param proxies the trusted networks. An upload that comes from there can be any visitor's
 * @returns false if no share has grown
 */
export async function renewShares(
  haproxy: RuntimeSession,
  pool: string,
  shares: readonly Share[],
  proxies: readonly string[],
): Promise<boolean> {
  for (const backend of [pool, `${pool}.unsafe`])
    if (parseBackends(await haproxy.command(`show stat ${backend} 2 -1`))[0]?.queued) return false
  const trickling = shares.some(({ key }) => isUploadKey(key))
    ? await tricklingUploads(haproxy, pool)
    : []
  const isProxy = networkTest(proxies)
  const commands = shares.flatMap(({ key, address, used }) => {
    const isHis = ({ client }: Session) => isProxy(client) || networkOf(client) === networkOf(address)
    const kept = isUploadKey(key) ? trickling.filter(isHis).length : 0
    return kept < used ? `set table ${TURNS_TABLE} key ${key} data.gpc0 ${kept} data.gpc1 0` : []
  })
  await Promise.all(commands.map(line => haproxy.command(line)))
  return commands.length > 0
}

async function tricklingUploads(haproxy: RuntimeSession, pool: string): Promise<Session[]> {
  const uploads = parseSessions(await haproxy.command('show sess')).filter(
    ({ server, kind }) => kind === 'uploads' && poolOf(server) === pool && !server.endsWith('/<none>'),
  )
  const dumps = await Promise.all(
    uploads.slice(0, UPLOADS_MAX).map(({ id }) => haproxy.command(`show sess ${id}`)),
  )
  return uploads.filter((_, index) => bytesPerSecond(dumps[index] ?? '') < UPLOAD_BYTES_PER_S_MIN)
}

/** Reads the mean speed of a request from `show sess ID`. It is 0 after an hour, and for an unknown text. */
function bytesPerSecond(dump: string): number {
  const [, minutes = 0, seconds = 0, bytes = 0] =
    / age=(?:(\d+)m)?(?:(\d+)s)?\).*? req=[^\n]* total=(\d+)/s.exec(dump) ?? []
  return Number(bytes) / (60 * Number(minutes) + Number(seconds) + 1)
}
