/**
 * Provides affinity during a deploy, so that a web page's requests for scripts and data go to the
 * server that served the page. A server from a different release wouldn't serve those scripts even if
 * it had the files, because Next.js only serves the files that it found at startup.
 *
 * A cookie identifies the server by an ID that every load balancer derives from the server's address.
 * For each server, the agent keeps two entries in a stick table: one maps the slot to the ID, and the
 * other maps the ID to the slot. The entries expire, so the rules have no effect outside a deploy.
 * HAProxy's built-in `cookie` and `stick` aren't suitable, because they also send requests to drained
 * servers.
 */
import { getApplicationPrefix } from '../../../cluster/tags/tags.ts'
import type { Server } from '../../pool/index.ts'
import { AFFINITY_TABLE, fnv1a } from '../config/config.ts'
import type { PoolSettings } from '../config/schema.ts'

export const AFFINITY_TABLE_LINES = [
  `backend ${AFFINITY_TABLE}`,
  '    stick-table type string len 64 size 100k expire 10s store gpt0',
]

/** The lifetime of the affinity cookie, which matches the longest possible canary check. */
const COOKIE_AGE_S = 3_600

/**
 * Returns the rules that, during a deploy, send a page's requests for scripts and data to the server
 * that served the page. A pool with sticky sessions doesn't need them.
 *
 * Page loads ignore the affinity cookie and are balanced as usual, so that the canary gets its share of
 * the traffic. Frames, prefetches and form submissions follow the cookie. If they were balanced too,
 * they could change the cookie, which all open pages in the browser share.
 */
export function affinityLines(pool: string, { sticky }: PoolSettings): string[] {
  if (getApplicationPrefix(pool) === '' || sticky !== null) return []
  const lookUp = `table_gpt0(${AFFINITY_TABLE})`
  const cookie = `muster_${pool}=%[var(txn.muster_server_id)]; Path=/; Max-Age=${COOKIE_AGE_S}; HttpOnly; SameSite=Lax`
  return [
    'http-request set-var(txn.muster_page) int(1) if { req.hdr(accept) -i -m beg text/html }',
    'acl muster.page var(txn.muster_page) -m found',
    'acl muster.part req.hdr(sec-fetch-dest) -m str iframe frame empty',
    'acl muster.part req.hdr(sec-purpose) -m found',
    `http-request set-var(txn.muster_slot) req.cook(muster_${pool}),${lookUp} if !muster.page || muster.part || !METH_GET`,
    'use-server slot%[var(txn.muster_slot)] if { var(txn.muster_slot) -m int gt 0 }',
    'acl muster.html res.hdr(content-type) -i -m beg text/html',
    'acl muster.html status 304',
    `http-response set-var(txn.muster_server_id) srv_name,concat(@${pool}),${lookUp} if muster.page muster.html`,
    'acl muster.id var(txn.muster_server_id) -m int gt 0',
    `http-response add-header set-cookie "${cookie}" if muster.id`,
    'http-response add-header cache-control private if muster.id',
  ]
}

/**
 * Returns the commands that renew a server's entries in the affinity table. The server's ID only maps
 * to its slot while the server should receive requests.
 */
export function affinityCommands({ key, wanted, decision }: Readonly<Server>, slot: string): string[] {
  const id = fnv1a(key)
  const number = decision.targetState === 'ready' ? slot.slice('slot'.length) : 0
  return [
    `set table ${AFFINITY_TABLE} key ${id} data.gpt0 ${number}`,
    `set table ${AFFINITY_TABLE} key ${slot}@${wanted.pool} data.gpt0 ${id}`,
  ]
}
