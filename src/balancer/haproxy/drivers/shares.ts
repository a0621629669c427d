/**
 * Reads and renews each client's share of a pool, which is the number of unanswered requests that the
 * client may have. The HAProxy rules from `request-limits.ts` count these requests.
 */
import { createNetworkMatcher } from '../../../base/tools/index.ts'
import { poolOf } from '../../pool/index.ts'
import { LIMITED_TABLE, TURNS_TABLE } from '../config/config.ts'
import { OFFENSES, UNANSWERED_LIMITS } from '../file/request-limits.ts'
import {
  parseBackendCounters,
  parseSessions,
  type Session,
  parseTableRows,
} from '../runtime/statistics.ts'
import { isUploadKey, toNetworkKey, type PoolClient, parseClientKey } from './blocking-clients.ts'
import { parseTransferredBytes } from '../runtime/remaining-requests.ts'
import type { RuntimeSession } from './runtime-socket.ts'

export interface ClientShare extends PoolClient {
  readonly key: string
  /** The number of the client's requests that count against its limit of unanswered requests. */
  readonly used: number
}

/** An upload that is slower than this counts as trickling. */
const UPLOAD_BYTES_PER_S_MIN = 32_000
/** The maximum number of uploads whose speed is measured in one check. */
const UPLOADS_MAX = 200

/**
 * Lists the clients that have used at least half of their share, which is the number of unanswered
 * requests that a client may have. The caller can then reset their counts before a request has to wait.
 * A client that was limited for flooding is listed as soon as it uses any of its share.
 */
export async function listHeavilyUsedClientShares(haproxy: RuntimeSession): Promise<ClientShare[]> {
  const show = async (table: string) => parseTableRows(await haproxy.command(`show table ${table}`))
  const shares = (await show(`${TURNS_TABLE} data.gpc0 ge ${UNANSWERED_LIMITS.uploads / 2}`))
    .map(({ key, counterOf }) => ({ key, used: counterOf('gpc0') - counterOf('gpc1') }))
    .filter(({ key, used }) => 2 * used >= UNANSWERED_LIMITS[isUploadKey(key) ? 'uploads' : 'requests'])
  for (const { key } of await show(`${LIMITED_TABLE} data.gpt0 eq ${OFFENSES.flooded}`))
    for (const { counterOf } of await show(`${TURNS_TABLE} key ${key}`))
      if (counterOf('gpc0') + counterOf('gpc1') > 0)
        shares.push({ key, used: Math.max(counterOf('gpc0'), counterOf('conn_cur')) })
  return shares.map(share => ({ ...share, ...parseClientKey(share.key) }))
}

/**
 * Resets these clients' counts of unanswered requests, so that they can send more. Call this after a
 * server has responded quickly to a probe. Nothing is reset if requests are waiting in HAProxy's queue,
 * because the servers are then at capacity.
 *
 * Very slow uploads stay in the count. The probe only proves that one of the server's workers is free,
 * and another slow upload would tie that worker up.
 * @param proxies the trusted proxies' networks. An upload from a proxy could belong to any client.
 * @returns false if no count was reset
 */
export async function resetClientShareUsage(
  haproxy: RuntimeSession,
  pool: string,
  shares: readonly ClientShare[],
  proxies: readonly string[],
): Promise<boolean> {
  for (const backend of [pool, `${pool}.unsafe`])
    if (parseBackendCounters(await haproxy.command(`show stat ${backend} 2 -1`))[0]?.queued)
      return false
  const trickling = shares.some(({ key }) => isUploadKey(key))
    ? await listTricklingUploads(haproxy, pool)
    : []
  const isProxy = createNetworkMatcher(proxies)
  const commands = shares.flatMap(({ key, address, used }) => {
    const isFromClient = ({ client }: Session) =>
      isProxy(client) || toNetworkKey(client) === toNetworkKey(address)
    const kept = isUploadKey(key) ? trickling.filter(isFromClient).length : 0
    return kept < used ? `set table ${TURNS_TABLE} key ${key} data.gpc0 ${kept} data.gpc1 0` : []
  })
  await Promise.all(commands.map(line => haproxy.command(line)))
  return commands.length > 0
}

async function listTricklingUploads(haproxy: RuntimeSession, pool: string): Promise<Session[]> {
  const uploads = parseSessions(await haproxy.command('show sess')).filter(
    ({ server, kind }) => kind === 'uploads' && poolOf(server) === pool && !server.endsWith('/<none>'),
  )
  const dumps = await Promise.all(
    uploads.slice(0, UPLOADS_MAX).map(({ id }) => haproxy.command(`show sess ${id}`)),
  )
  return uploads.filter((_, index) => parseBytesPerSecond(dumps[index] ?? '') < UPLOAD_BYTES_PER_S_MIN)
}

/**
 * Computes a request's average speed from the output of `show sess ID`. Returns 0 if the request is
 * more than an hour old, or if the output can't be parsed.
 */
function parseBytesPerSecond(dump: string): number {
  const [age, minutes = 0, seconds = 0] = / age=(?:(\d+)m)?(?:(\d+)s)?\)/.exec(dump) ?? []
  if (age === undefined) return 0
  return parseTransferredBytes(dump).requestBytes / (60 * Number(minutes) + Number(seconds) + 1)
}
