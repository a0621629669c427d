/**
 * Affinity during a deploy: the scripts and fetches of a page go to the server that made the page. Another
 * release does not know its scripts, even if it has the files: Next.js lists them only at its start.
 *
 * A cookie names the server by an id that all balancers derive from its address. The agent keeps two entries
 * for each server in a stick table: from the slot to the id, and back. They expire, so without a deploy the
 * rules do nothing. HAProxy's own `cookie` and `stick` do not fit, because they also lead to a drained server.
 */
import { applicationOf } from '../../../cluster/tags/tags.ts'
import type { Server } from '../../pool/index.ts'
import { AFFINITY_TABLE, fnv1a } from '../config/config.ts'
import type { PoolSettings } from '../config/schema.ts'

export const AFFINITY_TABLE_LINES = [
  `backend ${AFFINITY_TABLE}`,
  '    stick-table type string len 64 size 100k expire 10s store gpt0',
]

/** The longest watch of a canary. */
const COOKIE_AGE_S = 3_600

/**
 * Returns the rules for both backends of an application's pool. A sticky pool needs none.
 *
 * A page load is balanced as ever, so the canary gets its share. All pages of a browser share the cookie, so a
 * frame, a prefetch or a form must not move it to another server.
 */
export function affinityLines(pool: string, { sticky }: PoolSettings): string[] {
  if (applicationOf(pool) === '' || sticky !== null) return []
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

/** Returns the commands that renew a server's entries. Its id leads to its slot only while it should take requests. */
export function affinityCommands({ key, wanted, decision }: Readonly<Server>, slot: string): string[] {
  const id = fnv1a(key)
  const number = decision.targetState === 'ready' ? slot.slice('slot'.length) : 0
  return [
    `set table ${AFFINITY_TABLE} key ${id} data.gpt0 ${number}`,
    `set table ${AFFINITY_TABLE} key ${slot}@${wanted.pool} data.gpt0 ${id}`,
  ]
}
