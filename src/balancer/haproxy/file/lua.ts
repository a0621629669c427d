import { type BalancerConfig, luaPath, ONLY_QUEUE_CONNECTIONS } from '../config/config.ts'
import { AVOID_HOST_LUA, RESTORE_LINES, threeServerPoolRules } from './avoid-host.ts'
import { FIND_WORKER_LUA } from './old-workers.ts'
import { TURN_LUA } from './request-limits.ts'

/** Returns the lines for the `global` section that load Muster's Lua script. */
export function luaLines(config: BalancerConfig): string[] {
  return [
    '.if !feature(LUA)',
    '.alert "Muster needs HAProxy with Lua support, which the Debian and Ubuntu packages and the official images include"',
    '.elif version_atleast(3.2)',
    'tune.lua.bool-sample-conversion normal',
    '.endif',
    `lua-load ${luaPath(config)}`,
  ]
}

/**
 * A condition that is true if HAProxy received the whole request before it connected to the server. In
 * that case, an ordinary HAProxy rule can wait for the response. For other requests, Lua has to do the
 * waiting, because HAProxy 2.6 treats a request as a tunnel if its client stalls while a rule is
 * waiting.
 */
const IS_FULLY_BUFFERED = '{ var(txn.muster_whole) -m found }'

/**
 * Returns the lines that limit a request to `retriesMax` retries. HAProxy's `retries` option can't do
 * this, because it also counts failed connections. These lines use `tcp-response` rules instead, which
 * only run for attempts that reached a server.
 */
export function retryLimitLines(pool: string, retriesMax: number): string[] {
  const forEachAttempt = [
    'tcp-response inspect-delay 24d', // effectively unlimited, because `timeout server` ends the wait
    'tcp-response content accept if { srv_name muster_queue }',
  ]
  const watch = `tcp-response content lua.muster_watch ${retriesMax}`
  if (retriesMax === 0)
    return [
      ...forEachAttempt,
      `tcp-response content set-var(txn.muster_since,ifnotset) date(0,ms) if ${IS_FULLY_BUFFERED}`,
      // This rule waits for the response, and skips the Lua rule below unless the response is missing,
      // a 1xx or a 425. The `bc_err` test prevents the wait if the server has already reset the
      // connection, because HAProxy 3.2 would then drop the rule and close the client's connection.
      `tcp-response content accept if ${IS_FULLY_BUFFERED} !{ bc_err gt 0 } { status 200:424 426:999 }`,
      watch,
    ]
  const smallPool = threeServerPoolRules(pool)
  return [
    'http-request set-var(txn.muster_url) url32',
    smallPool.line,
    ...RESTORE_LINES,
    ...forEachAttempt,
    'tcp-response content set-var(txn.muster_first_host,ifnotset) bc_dst',
    'tcp-response content set-var(txn.muster_sent) var(txn.muster_sent,0),add(1),unset-var(txn.muster_since)',
    `${watch} if { var(txn.muster_sent) -m int gt 1 } || { var(proc.muster_suspects) -m found } || ${smallPool.condition}`,
  ]
}

/**
 * The server timeout for an upload. It is slightly longer than `timeout client`, so that HAProxy 3
 * doesn't blame the server when a client stalls.
 */
export const UPLOAD_TIMEOUT_MS = 62_000
/**
 * The assumed speed of an upload. Lua can't tell when an upload ends, so its response timeout includes
 * the time to send the body at this speed.
 */
const UPLOAD_BYTES_PER_MS = 4

/**
 * Interim responses are passed on once less than this much of HAProxy's buffer is free, because HAProxy
 * would otherwise stop reading before the final response.
 */
const INTERIM_ROOM_BYTES_MIN = 2_048

/**
 * Once this many of a request's connection attempts have failed, the Lua script marks dead servers as
 * down, as HAProxy's `error-limit` does.
 */
const FAILURES_MAX = 3

/** With `reuse_unsafe`, an idle connection is never reused after this time. gunicorn closes it after 2 s. */
const IDLE_MS_MAX = 500
const RECORD_SERVER = 'srv_name,concat(/,txn.muster_tried),set-var(txn.muster_tried)'
const ADD_ATTEMPTS = 'concat(=,txn.muster_tried),concat(=,txn.muster_sent)'

/**
 * Returns an expression that records which servers a request has tried, in a list such as
 * `slot2/slot1/`. While the list is short, the `field` converter ends the evaluation, so an ordinary
 * request runs no Lua. The expression never yields a value.
 * @param evaluations how many times HAProxy evaluates the expression per attempt
 */
export function triedServersExpression(pool: string, evaluations: number): string {
  return `${RECORD_SERVER},field(${FAILURES_MAX + 2},/),${ADD_ATTEMPTS},lua.muster_attempt(${pool},${evaluations})`
}

/**
 * Like `triedServersExpression`, but always runs Lua, and yields a value that changes every `IDLE_MS_MAX`.
 * HAProxy only reuses a connection with the same name, so this value limits its idle time.
 */
export function timedConnectionExpression(pool: string, evaluations: number): string {
  return `${RECORD_SERVER},${ADD_ATTEMPTS},lua.muster_timed_attempt(${pool},${evaluations})`
}

/**
 * A flag that the agent sets for a pool in HAProxy.
 * - `starting`: a server is starting, so uploads wait longer in the Lua action `muster_wait`
 * - `lifo`: the queue serves the newest request first
 */
export type PoolMark = 'starting' | 'lifo'

/**
 * Returns the name of HAProxy's variable that holds the expiry time of a pool's `PoolMark` or, without
 * `pool`, the latest of all pools. A rule for every request tests the latter first, because before
 * version 3.1, HAProxy finds a variable by going through the variables of all pools.
 */
export function poolMarkVariable(mark: PoolMark, pool?: string): string {
  return `proc.muster_${mark}${pool === undefined ? '' : `.${pool.replaceAll(/\W/g, '_')}`}`
}

/**
 * Marks expire, so that they don't outlive a killed agent. `starting` lasts longer, because waiting
 * uploads would get a 503 if it expired while the agent is stalled or being replaced.
 */
const POOL_MARK_SECONDS: Record<PoolMark, number> = { starting: 15, lifo: 5 }

/** Returns the commands that set a `PoolMark` for some pools, or renew it. */
export function poolMarkCommands(mark: PoolMark, pools: readonly string[]): string[] {
  return [...pools, undefined].map(
    pool => `set var ${poolMarkVariable(mark, pool)} date(${POOL_MARK_SECONDS[mark]})`,
  )
}

/**
 * Returns true if a log line is a harmless message from HAProxy 2.6. That version logs it when
 * `muster_watch` tries to yield after a connection reset, or when the client disconnects during
 * `muster_turn`.
 */
export function isLuaNoise(line: string): boolean {
  return /Lua function 'muster_(watch|turn)': (aborting Lua processing|yield not allowed)/.test(line)
}

/**
 * Muster's Lua script for HAProxy, whose actions and converters do what HAProxy's rules can't
 * (docs/decisions/0022). A small request that succeeds on its first attempt runs none of them, so
 * HAProxy's threads don't have to wait for the global Lua lock.
 */
export const LUA_SCRIPT = `-- Written by Muster. Changes made here are lost.

local SUSPECT_MS = 600000
local SUSPECTS_MAX = 1000

-- The URLs of requests that failed even on their last attempt. Such a request may be what crashes the
-- servers, so it is not retried. Maps the hash of the host, path and query to the time at which the
-- entry expires.
local suspects = {}
local suspect_count = 0
local suspects_end_ms = 0

local function now_ms()
  local now = core.now()
  return now.sec * 1000 + now.usec // 1000
end

local function add_suspect(txn, url)
  if suspect_count >= SUSPECTS_MAX then suspects, suspect_count = {}, 0 end
  suspects_end_ms = now_ms() + SUSPECT_MS
  suspects[url], suspect_count = suspects_end_ms, suspect_count + 1
  txn:set_var('proc.muster_suspects', 1) -- makes HAProxy call \`watch\` for first attempts, too
end

-- Removes a URL from the suspects. A response shows that the URL doesn't crash servers.
local function clear_suspect(txn, url)
  suspects[url] = nil
  if now_ms() > suspects_end_ms then suspects, suspect_count = {}, 0 end
  if next(suspects) == nil then txn:unset_var('proc.muster_suspects') end
end

local function answer(txn, status, text)
  local headers = { ['content-type'] = { 'text/plain' }, ['cache-control'] = { 'no-cache' } }
  txn:done({ status = status, headers = headers, body = (text or 'The server gave no response.') .. '\\n' })
end

-- Responds with 502, and adds the URL to the suspects. \`url\` is nil for a request that is never
-- retried.
local function give_up(txn, url)
  if url then add_suspect(txn, url) end
  return answer(txn, 502)
end

${AVOID_HOST_LUA}

-- Returns true if the pool has at most one server in rotation. The result is false while the host at
-- \`ip\` is being avoided, because \`nbsrv\` doesn't count that host's servers.
local function is_last_server(txn, ip)
  return txn.f:nbsrv(txn.f:be_name()) <= 1 and not avoided_hosts[host_key(txn, ip)]
end

local function is_interim(status)
  return status < 200 and status ~= 101
end

-- Returns the status of the newest response in HAProxy's buffer. The \`status\` fetch only reads the
-- oldest, which may be an interim (1xx) response.
local function newest_status(txn)
  local status = txn.f:status()
  if not status or not is_interim(status) then return status end
  for position = txn.f:internal_htx_nbblks() - 1, 0, -1 do
    local code = txn.f:internal_htx_blk_start_line(tostring(position)):match('^%S+ (%d+)')
    if code then return tonumber(code) end
  end
  return status
end

-- Makes HAProxy call the action again when the server sends something, or at the latest after
-- \`wait_ms\`.
local function keep_waiting(txn, since_ms, wait_ms)
  txn:set_var('txn.muster_since', since_ms)
  act.wake_time(wait_ms)
  return act.YIELD
end

-- Waits for the server's final response. Responds with 502 if the server closes the connection instead
-- and the request must not be retried. Without this action, HAProxy would either retry the request or
-- close the client's connection, which makes a browser retry it. A plain \`return\` lets HAProxy handle
-- the request as usual.
--
-- HAProxy only passes on an interim response once the action has returned, and doesn't call the action
-- again afterward. On a request's last attempt, interim responses therefore wait for the final one.
local function watch(txn, retries_max)
  local url = txn:get_var('txn.muster_url')
  local status = newest_status(txn)
  -- HAProxy would mistake the application's 425 for one from the request queue, and retry the request.
  if status == 425 then return answer(txn, 425, 'Too early.') end
  if status and not is_interim(status) then return url and clear_suspect(txn, url) end
  local has_interim = status ~= nil
  local is_suspect = (suspects[url] or 0) > now_ms()
  local may_retry = url and txn:get_var('txn.muster_sent') <= retries_max and not is_suspect
  if has_interim and (may_retry or txn.f:internal_htx_free() < ${INTERIM_ROOM_BYTES_MIN}) then return end
  if has_interim and txn.res:input() ~= txn:get_var('txn.muster_interim_bytes') then
    -- Early hints are useless once they are late, and could leave no room for the final headers.
    txn.http:res_del_header('link')
    -- Each interim response restarts the server's timeout, as it does in HAProxy.
    txn:set_var('txn.muster_interim_bytes', txn.res:input())
    txn:unset_var('txn.muster_since')
  end
  local may_excuse = url and not may_retry and not has_interim and not txn:get_var('txn.muster_excused')
  local host = txn.f:bc_dst()
  -- HAProxy 2.8 doesn't report a connection reset, and closes the client's connection if Lua yields
  -- after one. A retry only returns to the same, dying server if that server is the last one in its
  -- pool, so in that case the request gets one extra attempt.
  if may_excuse and not is_suspect and is_last_server(txn, host) and core.get_info().Version:find('^2%.[7-9]') then
    txn:set_var('txn.muster_excused', 1)
    return
  end
  local since_ms = txn:get_var('txn.muster_since')
  -- For a fully buffered request that is never retried, an HAProxy rule recorded \`since_ms\`. Rules
  -- can only read the system clock, which can jump, so use that clock only in this case.
  local has_system_clock = retries_max == 0 and txn:get_var('txn.muster_whole')
  local time_ms = has_system_clock and txn.f:date() * 1000 + txn.f:date_us() // 1000 or now_ms()
  local is_upload = txn:get_var('txn.muster_upload')
  local timeout_ms = txn.f:cur_server_timeout()
  local has_error = (txn.f:bc_err() or 0) ~= 0
  local length = txn:get_var('txn.muster_length')
  -- If the wait ends while the connection is open, the server sent something that is not a response.
  -- After an interim response, the wait continues until it is clear that \`timeout server\` won't end it.
  local is_over = since_ms and (not has_interim or time_ms - since_ms > timeout_ms + 1000)
  if length and timeout_ms == txn.f:be_tunnel_timeout() and txn.res:may_recv() and not has_error then
    -- The request has the long timeout of a stream, so the script has to limit the wait for the
    -- response headers.
    local limit_ms = txn.f:be_server_timeout()
    if is_upload then limit_ms = math.max(limit_ms, ${UPLOAD_TIMEOUT_MS}) + length // ${UPLOAD_BYTES_PER_MS} end
    local waited_ms = time_ms - (since_ms or time_ms)
    if waited_ms > limit_ms - 20 then return answer(txn, 504) end
    if is_over then return end
    return keep_waiting(txn, time_ms - waited_ms, limit_ms - waited_ms)
  end
  if txn.res:may_recv() and not has_error then
    if is_over then return end
    return keep_waiting(txn, since_ms or time_ms, is_upload and txn.f:be_tunnel_timeout() or timeout_ms + 1000)
  end
  -- If HAProxy has stopped reading the request although the buffer isn't full, the client has
  -- disconnected.
  if not txn.req:may_recv() and txn.req:output() == 0 then return end
  if since_ms and time_ms - since_ms > timeout_ms - 20 then
    -- This looks like a server timeout, but the server may have died at the same moment. Respond from
    -- Lua, because HAProxy would then close the client's connection.
    return (is_upload or retries_max == 0) and answer(txn, 504)
  end
  if may_retry then
    -- HAProxy can't retry an upload, because it doesn't keep the body.
    if not is_upload and avoid_host(txn, host) then txn:set_var('txn.muster_has_avoided', 1) end
    return
  end
  if may_excuse then
    -- Allow one extra attempt if a dying process reset the connection without reading the request, or
    -- if this attempt failed on the same host as the first attempt.
    txn:set_var('txn.muster_excused', 1)
    local is_same_host = host == txn:get_var('txn.muster_first_host') and not txn:get_var('txn.muster_has_avoided')
    if (has_error or is_same_host and not is_suspect) and avoid_host(txn, host) then return end
    if has_error then return end
    -- HAProxy 2.6 has no error code for a connection reset. However, it refuses to yield after a reset
    -- and retries the request instead, so trying to yield has the desired effect.
    if core.get_info().Version:find('^2%.6') then
      act.wake_time(1)
      return act.YIELD
    end
  end
  return give_up(txn, url)
end

-- Delays a request until a server is up. This works for a body of any size, because HAProxy hasn't read
-- the body yet. An old worker never learns of a new server, so it stops waiting, and the request moves
-- on to the request queue.
local function wait(txn, wait_ms)
  local until_ms = now_ms() + wait_ms
  local starting = 'proc.muster_starting.' .. txn.f:be_name():match('^[^.]+'):gsub('%W', '_')
  local function may_wait() return now_ms() < until_ms or txn.f:date() < (txn:get_var(starting) or 0) end
  while txn.f:be_conn_free() >= ${ONLY_QUEUE_CONNECTIONS} and may_wait() and not is_true(txn.f:stopping()) do
    core.msleep(50)
  end
end

${TURN_LUA}

${FIND_WORKER_LUA}

-- Marks the server of the previous attempt as down, until its next successful health check, once a
-- request in \`POOL.unsafe\` has failed to connect several times. Otherwise the request could alternate
-- between two dead servers, because \`leastconn\` prefers them. This converter runs before the
-- request's later attempts, and returns no value.
local function attempt(text, pool, evaluations)
  local list, sent = text:match('=(.*)=(.*)')
  local earlier = {} -- the servers of the earlier attempts, most recent first
  local position, failures = 0, -(tonumber(sent) or 0)
  for name in list:gmatch('[^/]+') do
    if position > 0 and position % tonumber(evaluations) == 0 then
      table.insert(earlier, name)
      if name ~= 'muster_queue' then failures = failures + 1 end
    end
    position = position + 1
  end
  if failures < ${FAILURES_MAX} or earlier[1] == 'muster_queue' then return end
  local server = core.backends[pool].servers[earlier[1]]
  if server then server:check_force_down() end
end

-- Registers an action that returns \`act.CONTINUE\` by default. If an action returns nothing, HAProxy
-- reuses its previous result, which may be \`act.YIELD\`.
local function register(name, place, action, argument_count)
  core.register_action(name, { place }, function(txn, value)
    return action(txn, tonumber(value)) or act.CONTINUE
  end, argument_count)
end

register('muster_watch', 'tcp-res', watch, 1)
register('muster_wait', 'http-req', wait, 1)
register('muster_turn', 'http-req', turn, 0)
core.register_converters('muster_attempt', attempt)
core.register_converters('muster_timed_attempt', function(...)
  attempt(...)
  return tostring(now_ms() // ${IDLE_MS_MAX})
end)
`
