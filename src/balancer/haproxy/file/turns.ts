/**
 * The lines of a backend that keep one visitor from taking all workers of an application, and one
 * application from taking all connections of HAProxy (docs/decisions/0064).
 *
 * Muster seldom knows how many workers an application has. But a quick response shows that one was free. So
 * a visitor may have only a few requests without a response, counted from the last quick response to him or to a probe
 * (`apply/room.ts`).
 */
import {
  type BalancerConfig,
  LIMITED_TABLE,
  ONLY_QUEUE_CONNECTIONS,
  STREAMS_TABLE,
  TURNS_TABLE,
} from '../config/config.ts'
import type { PoolSettings } from '../config/schema.ts'
import { NEARLY_FULL, VISITOR } from './visitors.ts'

/**
 * The unanswered requests of one visitor, for each server, from which further ones wait. 8 uploads leave half of
 * a worker with 16 threads free. A browser sends at most 100 requests at once over HTTP/2.
 */
export const UNANSWERED = { requests: 32, uploads: 6, http2Uploads: 100, afterFlood: 4 }
/** A visitor with fewer open requests is no flood. */
export const FLOOD_REQUESTS_MIN = 16
/** The values of `gpt0` in `LIMITED_TABLE`: what the visitor has done. */
export const OFFENCES = { blocked: 1, flooded: 2 } as const
/** Requests that have waited may exceed `UNANSWERED` by this factor. So new requests cannot overtake them for ever. */
const WAITED_FACTOR = 1.25
/** A response within this time has not waited long for a worker. */
export const QUICK_MS = 1_000
/** A request that steps back counts as if it had come this much later. With a lower class, it would starve in a full queue. */
const STEP_BACK_MS = 2_000
/** In this time, one new request and one that waits pass anyway. So a share also grows while no agent runs. */
const PROBE_S = 2
/**
 * The share of `maxconn` above which the requests of each pool are limited. One address can fill HAProxy only up to
 * `NEARLY_FULL`, so it cannot close a pool for the other visitors.
 */
const POOLS_FULL = (NEARLY_FULL + 1) / 2
/** How long a visitor who has blocked or flooded a server may have only few requests there. */
export const LIMITED_MINUTES = 10

/**
 * The sections with the stick tables. Their keys are `ADDRESS@POOL` and `ADDRESS@POOL@upload`. `gpc0` counts
 * requests, `gpc1` their responses, and `gpt0` the responses that are WebSockets or event streams. A cancelled request
 * has no response, so it goes on counting: the server may still work on it.
 */
export const TURN_TABLE_LINES = [
  `backend ${TURNS_TABLE}`,
  '    stick-table type string len 128 size 100k expire 30s store conn_cur,gpt0,gpc0,gpc1',
  `backend ${LIMITED_TABLE}`,
  `    stick-table type string len 128 size 1k expire ${LIMITED_MINUTES}m store gpt0`,
  `backend ${STREAMS_TABLE}`,
  '    stick-table type ipv6 size 100k expire 1s store conn_cur',
]

/** The access log shows this variable. So these refusals are told from those of `rate_limit` and of the user's lines. */
const LIMITED = 'txn.muster_limited'
const IF_LIMITED = `if { var(${LIMITED}) -m found }`

/**
 * Returns the lines that leave room in HAProxy for others. They belong before all rules that wait.
 * - The limit for connections misses a visitor who uses HTTP/2 or a proxy. So his open requests are counted.
 *   That needs `track-sc0`, which another rule may have taken.
 * - Above `POOLS_FULL`, a backend may have at most as many requests as connections are still free.
 */
export function roomLines(pool: string, config: BalancerConfig, maxconn: number): string[] {
  const ownLines = Object.entries(config.extra.pools).flatMap(([name, lines]) =>
    name === pool ? lines : [],
  )
  const sharesConnection = config.trusted_proxies.length > 0 ? 'TRUE' : '{ fc_http_major ge 2 }'
  const hasTooMany = `{ ${VISITOR},table_conn_cur(${STREAMS_TABLE}) gt ${Math.floor(maxconn / 2)} }`
  const ofVisitor = [
    `http-request track-sc0 ${VISITOR} table ${STREAMS_TABLE} if ${sharesConnection}`,
    `http-request set-var(${LIMITED}) int(1) if ${sharesConnection} ${hasTooMany}`,
    `http-request deny deny_status 429 ${IF_LIMITED}`,
  ]
  const isFull = `{ var(sess.muster_used) -m int gt ${Math.floor(maxconn * POOLS_FULL)} }`
  const full =
    'deny_status 503 content-type text/plain string "Too many requests.\\n" hdr Connection close'
  const ofPool = [
    `http-request set-var(${LIMITED}) int(1) if ${isFull} { be_conn,add(sess.muster_used) gt ${maxconn} }`,
    `http-request deny ${full} ${IF_LIMITED}`,
  ]
  const countsVisitors =
    config.pools[pool]?.client_limits && !ownLines.some(line => line.includes('track-sc0'))
  return [...(countsVisitors ? ofVisitor : []), ...(Object.keys(config.pools).length > 1 ? ofPool : [])]
}

/**
 * Returns the lines that make a visitor's request wait for its turn. They belong after `wait-for-body`. A server
 * that speaks HTTP/2 needs no worker for a stream, so its pool gets none.
 */
export function turnLines(pool: string, { protocol, timeouts, client_limits }: PoolSettings): string[] {
  if (protocol === 'h2' || !client_limits) return []
  const key = 'var(txn.muster_key)'
  // The size of the buffer would not tell, because rules may have deleted large headers.
  const isUpload = '!{ internal.htx.has_eom }'
  const hasSent = (count: number) => `{ ${key},table_gpc0(${TURNS_TABLE}) ge ${count} }`
  const mayWait = [
    hasSent(UNANSWERED.requests),
    `${isUpload} ${hasSent(UNANSWERED.uploads)}`,
    `{ ${key},in_table(${LIMITED_TABLE}) }`,
  ]
  const isQuick = `{ date(0,ms),sub(txn.muster_turn_ms) lt ${QUICK_MS} }`
  return [
    `http-request set-var(txn.muster_key) ${VISITOR},concat(@${pool})`,
    `http-request set-var(txn.muster_key) ${key},concat(@upload) if ${isUpload}`,
    `http-request lua.muster_turn if ${mayWait.join(' || ')}`,
    `http-request deny deny_status 429 ${IF_LIMITED}`,
    `http-request track-sc1 ${key} table ${TURNS_TABLE}`,
    // If the servers have a `maxconn`, a visitor with many requests steps back in HAProxy's queue.
    `http-request set-priority-offset int(${Math.min(STEP_BACK_MS, Math.floor(timeouts.queue / 4))}) if { sc1_inc_gpc0 gt ${UNANSWERED.uploads} } { sc1_conn_cur gt ${UNANSWERED.uploads} }`,
    'http-request set-var(txn.muster_turn_ms) date(0,ms)',
    'http-response sc-inc-gpc1(1)',
    'http-response sc-set-gpt0(1) sc1_get_gpt0,add(1) if { status 101 } || { res.hdr(content-type) -i -m beg text/event-stream }',
    // These two fetches clear the counters.
    `http-response set-var(txn.muster_turn_ms) sc1_clr_gpc0 if ${isQuick} { sc1_clr_gpc1 ge 0 }`,
  ]
}

/** The function `turn` of Muster's Lua script. */
export const TURN_LUA = `-- The number of pauses of each visitor's waiting requests in this period, and who has had a probe in it.
local period, pauses, probed = 0, {}, {}

local function has_turn(txn, key, limit, factor)
  local now = core.now().sec // ${PROBE_S}
  if now ~= period then period, pauses, probed = now, {}, {} end
  local function count(name) return txn.c['table_' .. name](txn.c, key, '${TURNS_TABLE}') or 0 end
  local servers = txn.f:nbsrv(txn.f:be_name())
  if servers == 0 or servers == 1 and txn.f:be_conn_free() >= ${ONLY_QUEUE_CONNECTIONS} then return true end -- no server is up
  local offence = txn.c:table_gpt0(key, '${LIMITED_TABLE}')
  if offence == ${OFFENCES.blocked} and count('conn_cur') > count('gpt0') then return false end
  local unanswered = count('gpc0') - count('gpc1')
  -- After a slow response, all requests of a flood count, also those from before its last quick response.
  if offence == ${OFFENCES.flooded} and count('gpc1') > 0 then unanswered = count('conn_cur') - count('gpt0') end
  local each = offence == ${OFFENCES.flooded} and ${UNANSWERED.afterFlood} or limit
  if unanswered < each * servers * factor then return true end
  if limit ~= ${UNANSWERED.requests} or probed[key .. factor] then return false end
  probed[key .. factor] = true
  return true
end

-- Waits until the visitor has few unanswered requests. Leaves \`${LIMITED}\` set if that does not happen.
local function turn(txn)
  local key = txn:get_var('txn.muster_key')
  local limit, wait_ms = ${UNANSWERED.requests}, txn.f:be_server_timeout()
  if key:find('@upload$') then limit = ${UNANSWERED.uploads} end
  -- An upload that waits stops its whole HTTP/2 connection, and so the uploads that it waits for. It waits only for a probe.
  if limit == ${UNANSWERED.uploads} and txn.f:fc_http_major() >= 2 then
    limit, wait_ms = ${UNANSWERED.http2Uploads}, (txn.c:table_gpt0(key, '${LIMITED_TABLE}') or 0) > 0 and 0 or ${2 * QUICK_MS}
  end
  if has_turn(txn, key, limit, 1) then return end
  txn:set_var('${LIMITED}', 1)
  local until_ms = now_ms() + wait_ms
  while now_ms() < until_ms do
    pauses[key] = (pauses[key] or 0) + 1
    core.msleep(math.random(20 + pauses[key] // 10)) -- many requests pause longer, so they cost little CPU
    if has_turn(txn, key, limit, ${WAITED_FACTOR}) then
      txn:unset_var('${LIMITED}')
      return
    end
  end
end`
