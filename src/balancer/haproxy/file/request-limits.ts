/**
 * Generates the backend lines that prevent one client from occupying all workers of an application, and
 * one application from using all of HAProxy's connections (docs/decisions/0064).
 *
 * Each client may have only a few unanswered requests, and its further requests wait for their turn.
 * Muster rarely knows how many workers an application has, but a quick response shows that a worker was
 * free. The client's count of unanswered requests is therefore reset by each quick response, either to
 * that client or to a probe (`apply/share-renewer.ts`).
 */
import {
  type BalancerConfig,
  LIMITED_TABLE,
  ONLY_QUEUE_CONNECTIONS,
  STREAMS_TABLE,
  TURNS_TABLE,
} from '../config/config.ts'
import { LIMITED_MINUTES, type PoolSettings } from '../config/schema.ts'
import { NEARLY_FULL, CLIENT_KEY } from './client-protection.ts'

/**
 * How many unanswered requests one client may have per server before its further requests have to wait.
 * - `uploads`: requests that have already waited may exceed a limit by `WAITED_FACTOR`, so a client can
 *   have up to 8 uploads. If the server has 16 threads, half of them stay free.
 * - `http2Uploads`: a browser sends at most 100 requests at once over HTTP/2.
 * - `afterFlood`: the limit for a client that has flooded the pool.
 */
export const UNANSWERED_LIMITS = { requests: 32, uploads: 6, http2Uploads: 100, afterFlood: 4 }
/** The minimum number of open requests at which a client can count as flooding a pool. */
export const FLOOD_REQUESTS_MIN = 16
/**
 * The reasons for which a client can be limited: it blocked a server or flooded a pool. They are stored
 * as `gpt0` in `LIMITED_TABLE`.
 */
export const OFFENSES = { blocked: 1, flooded: 2 } as const
/**
 * Requests that have already waited may exceed `UNANSWERED_LIMITS` by this factor, so that new requests can't
 * keep overtaking them.
 */
const WAITED_FACTOR = 1.25
/**
 * A response that arrives within this time counts as quick, because the request can't have waited long
 * for one of the server's worker processes.
 */
export const QUICK_RESPONSE_MS = 1_000
/**
 * A deprioritized request is queued as if it had arrived this much later. Giving it a lower priority
 * class instead would starve it while the queue is full.
 */
const PRIORITY_PENALTY_MS = 2_000
/**
 * Once per interval of this many seconds, a client that is at its limit may still send one new request
 * and one waiting request, to test whether the servers respond quickly. A quick response resets the
 * client's count of unanswered requests, even if no agent is running.
 */
const PROBE_INTERVAL_S = 2
/**
 * The fraction of `maxconn` above which each pool's requests are limited. It is higher than
 * `NEARLY_FULL`, the most that one IP address can use, so that a single client can't lock other clients
 * out of a pool.
 */
const POOLS_FULL = (NEARLY_FULL + 1) / 2

/**
 * The sections that declare the stick tables for the per-client limits. The keys are `ADDRESS@POOL` and
 * `ADDRESS@POOL@upload`. `gpc0` counts requests, `gpc1` counts responses, and `gpt0` counts the
 * responses that are WebSockets or event streams. A canceled request gets no response and therefore
 * still counts as unanswered, which is intended because the server may still be working on it.
 */
export const TURN_TABLE_LINES = [
  `backend ${TURNS_TABLE}`,
  '    stick-table type string len 128 size 100k expire 30s store conn_cur,gpt0,gpc0,gpc1',
  `backend ${LIMITED_TABLE}`,
  `    stick-table type string len 128 size 1k expire ${LIMITED_MINUTES}m store gpt0`,
  `backend ${STREAMS_TABLE}`,
  '    stick-table type ipv6 size 100k expire 1s store conn_cur',
]

/**
 * The HAProxy variable that marks a request as refused by these limits. It appears in the access log,
 * so that these refusals can be distinguished from those caused by `rate_limit` or by the user's own
 * lines.
 */
const LIMITED_VARIABLE = 'txn.muster_limited'
const IF_LIMITED = `if { var(${LIMITED_VARIABLE}) -m found }`

/**
 * Returns the lines that prevent one client or one pool from using up HAProxy's capacity. They must
 * come before any rule that makes a request wait.
 * - A client that uses HTTP/2 or a proxy can get around the limit on connections, so its open requests
 *   are limited instead. This needs `track-sc0`, and is skipped if the user's own lines already use
 *   that counter.
 * - Once more than the fraction `POOLS_FULL` of `maxconn` is in use, a backend may have at most as many
 *   requests as HAProxy has free connections.
 */
export function capacityLines(pool: string, config: BalancerConfig, maxconn: number): string[] {
  const userLines = Object.entries(config.extra.pools).flatMap(([name, lines]) =>
    name === pool ? lines : [],
  )
  const sharesConnection = config.trusted_proxies.length > 0 ? 'TRUE' : '{ fc_http_major ge 2 }'
  const hasTooMany = `{ ${CLIENT_KEY},table_conn_cur(${STREAMS_TABLE}) gt ${Math.floor(maxconn / 2)} }`
  const perClientLines = [
    `http-request track-sc0 ${CLIENT_KEY} table ${STREAMS_TABLE} if ${sharesConnection}`,
    `http-request set-var(${LIMITED_VARIABLE}) int(1) if ${sharesConnection} ${hasTooMany}`,
    `http-request deny deny_status 429 ${IF_LIMITED}`,
  ]
  const isFull = `{ var(sess.muster_used) -m int gt ${Math.floor(maxconn * POOLS_FULL)} }`
  const fullResponse =
    'deny_status 503 content-type text/plain string "Too many requests.\\n" hdr Connection close'
  const perPoolLines = [
    `http-request set-var(${LIMITED_VARIABLE}) int(1) if ${isFull} { be_conn,add(sess.muster_used) gt ${maxconn} }`,
    `http-request deny ${fullResponse} ${IF_LIMITED}`,
  ]
  const countsClients =
    config.pools[pool]?.client_limits && !userLines.some(line => line.includes('track-sc0'))
  return [
    ...(countsClients ? perClientLines : []),
    ...(Object.keys(config.pools).length > 1 ? perPoolLines : []),
  ]
}

/**
 * Returns the lines that make a request wait while its client has too many unanswered requests. They
 * must come after `wait-for-body`. HTTP/2 pools get no such lines, because an HTTP/2 server doesn't
 * need a worker for each stream.
 */
export function clientThrottleLines(
  pool: string,
  { protocol, timeouts, client_limits }: PoolSettings,
): string[] {
  if (protocol === 'h2' || !client_limits) return []
  const key = 'var(txn.muster_key)'
  // A request counts as an upload if its body is still incomplete. The amount of buffered data wouldn't
  // show this, because earlier rules may have deleted large headers.
  const isUpload = '!{ internal.htx.has_eom }'
  const hasSent = (count: number) => `{ ${key},table_gpc0(${TURNS_TABLE}) ge ${count} }`
  const mayWait = [
    hasSent(UNANSWERED_LIMITS.requests),
    `${isUpload} ${hasSent(UNANSWERED_LIMITS.uploads)}`,
    `{ ${key},in_table(${LIMITED_TABLE}) }`,
  ]
  const isQuick = `{ date(0,ms),sub(txn.muster_turn_ms) lt ${QUICK_RESPONSE_MS} }`
  return [
    `http-request set-var(txn.muster_key) ${CLIENT_KEY},concat(@${pool})`,
    `http-request set-var(txn.muster_key) ${key},concat(@upload) if ${isUpload}`,
    `http-request lua.muster_turn if ${mayWait.join(' || ')}`,
    `http-request deny deny_status 429 ${IF_LIMITED}`,
    `http-request track-sc1 ${key} table ${TURNS_TABLE}`,
    // Give a client with many requests a lower priority in HAProxy's queue. This only has an effect if
    // the servers have a `maxconn`, because requests don't queue otherwise.
    `http-request set-priority-offset int(${Math.min(PRIORITY_PENALTY_MS, Math.floor(timeouts.queue / 4))}) if { sc1_inc_gpc0 gt ${UNANSWERED_LIMITS.uploads} } { sc1_conn_cur gt ${UNANSWERED_LIMITS.uploads} }`,
    'http-request set-var(txn.muster_turn_ms) date(0,ms)',
    'http-response sc-inc-gpc1(1)',
    'http-response sc-set-gpt0(1) sc1_get_gpt0,add(1) if { status 101 } || { res.hdr(content-type) -i -m beg text/event-stream }',
    // Reset the client's counters after a quick response. The two `sc1_clr_…` fetches do this as a side
    // effect.
    `http-response set-var(txn.muster_turn_ms) sc1_clr_gpc0 if ${isQuick} { sc1_clr_gpc1 ge 0 }`,
  ]
}

/**
 * The part of Muster's Lua script that defines `turn`, the action that delays a request until its
 * client is below the limit.
 */
export const TURN_LUA = `-- The state of the current probe interval (\`period\`). \`pauses\` counts how
-- often each client's waiting requests have slept, and \`probed\` records the clients for which a
-- request was already let through as a probe.
local period, pauses, probed = 0, {}, {}

local function has_turn(txn, key, limit, factor)
  local now = core.now().sec // ${PROBE_INTERVAL_S}
  if now ~= period then period, pauses, probed = now, {}, {} end
  local function count(name) return txn.c['table_' .. name](txn.c, key, '${TURNS_TABLE}') or 0 end
  local servers = txn.f:nbsrv(txn.f:be_name())
  if servers == 0 or servers == 1 and txn.f:be_conn_free() >= ${ONLY_QUEUE_CONNECTIONS} then return true end -- no server is up
  local offence = txn.c:table_gpt0(key, '${LIMITED_TABLE}')
  if offence == ${OFFENSES.blocked} and count('conn_cur') > count('gpt0') then return false end
  local unanswered = count('gpc0') - count('gpc1')
  -- Once a flooding client has received a slow response, count all of its open requests except streams,
  -- including those that it sent before its last quick response.
  if offence == ${OFFENSES.flooded} and count('gpc1') > 0 then unanswered = count('conn_cur') - count('gpt0') end
  local each = offence == ${OFFENSES.flooded} and ${UNANSWERED_LIMITS.afterFlood} or limit
  if unanswered < each * servers * factor then return true end
  if limit ~= ${UNANSWERED_LIMITS.requests} or probed[key .. factor] then return false end
  probed[key .. factor] = true
  return true
end

-- Delays a request until its client is below the limit of unanswered requests. If the wait times out,
-- \`${LIMITED_VARIABLE}\` stays set, so that the request is refused.
local function turn(txn)
  local key = txn:get_var('txn.muster_key')
  local limit, wait_ms = ${UNANSWERED_LIMITS.requests}, txn.f:be_server_timeout()
  if key:find('@upload$') then limit = ${UNANSWERED_LIMITS.uploads} end
  -- A waiting upload blocks its whole HTTP/2 connection, including the uploads that it is waiting for.
  -- It therefore waits only long enough for a probe to reset the client's count.
  if limit == ${UNANSWERED_LIMITS.uploads} and txn.f:fc_http_major() >= 2 then
    limit, wait_ms = ${UNANSWERED_LIMITS.http2Uploads}, (txn.c:table_gpt0(key, '${LIMITED_TABLE}') or 0) > 0 and 0 or ${2 * QUICK_RESPONSE_MS}
  end
  if has_turn(txn, key, limit, 1) then return end
  txn:set_var('${LIMITED_VARIABLE}', 1)
  local until_ms = now_ms() + wait_ms
  while now_ms() < until_ms do
    pauses[key] = (pauses[key] or 0) + 1
    core.msleep(math.random(20 + pauses[key] // 10)) -- sleep longer when many requests are waiting, to save CPU time
    if has_turn(txn, key, limit, ${WAITED_FACTOR}) then
      txn:unset_var('${LIMITED_VARIABLE}')
      return
    end
  end
end`
