/**
 * Steers the retry of a request to another host (docs/decisions/0022).
 *
 * When a host fails, its replicas die one after another. HAProxy's `option redispatch` avoids only the server that has
 * just failed, so the retry could reach another replica on that host and be lost there. HAProxy has no rule that runs
 * for each choice of a server. Instead, `muster_watch` sets the weights of the host's servers to 0 just before HAProxy
 * retries, and restores them as soon as the retry has reached a server or the request has ended.
 */

/** The command on HAProxy's socket that lists the servers that Lua has avoided recently, with their real weights. */
export const SHOW_AVOIDED = 'show muster-avoided'

/** The longest time for which one request keeps a host out of rotation, for example because the other hosts are full. */
const AVOID_MS_MAX = 1_000
/** `SHOW_AVOIDED` lists a server for this long after its weight was restored, because the agent asks afterwards. */
const LISTED_MS = 10_000
const EXPIRY_INTERVAL_MS = 250

/**
 * Rules that restore the weights, and run no Lua unless the request is avoiding a host. They belong before the other
 * `tcp-response` rules. The second rule is for a retry that reaches no server. It needs a converter, because HAProxy 2.6
 * has no Lua actions in that phase.
 */
export const RESTORE_LINES = [
  'tcp-response content lua.muster_restore if { var(txn.muster_avoids) -m found }',
  'http-after-response set-var(txn.muster_restored) var(txn.muster_avoids),lua.muster_restore',
]

/**
 * Returns a condition that is true for a pool of three servers on two hosts, and the rule that finds this out once a second.
 *
 * Normally only the second retry is steered, because watching a first attempt in Lua adds about 70 % to HAProxy's CPU
 * time for a GET. But in such a pool, a request that crashes the application would then reach all three servers.
 *
 * The rule can't be a `tcp-response` rule, because there a condition on `date` waits for the response.
 */
export function smallPoolRules(pool: string): { readonly line: string; readonly condition: string } {
  const prefix = `proc.muster_hosts.${pool.replaceAll(/\W/g, '_')}`
  return {
    line: `http-request lua.muster_count_hosts ${prefix} if { nbsrv eq 3 } !{ date,sub(${prefix}.at) eq 0 }`,
    condition: `{ nbsrv eq 3 } { var(${prefix}.count) -m int eq 2 }`,
  }
}

/** The part of Muster's Lua script that defines `avoid_host`, and registers everything else. It needs `now_ms`. */
export const AVOID_HOST_LUA = `-- By backend and IP address: the servers whose weight is now 0, and the number of requests that avoid them.
local avoided_hosts = {}
-- By the number in \`txn.muster_avoids\`: the host that a request avoids, and until when.
local avoidances = {}
local last_avoidance = 0
-- By \`backend/server\`: the entry of \`avoided_hosts\` that has its real weight.
local listed = {}

-- Older versions of HAProxy return numbers for booleans, and Lua takes 0 for true.
local function is_true(value)
  return value == true or value == 1
end

local function host_key(txn, ip)
  return txn.f:be_name() .. ' ' .. tostring(ip)
end

local function ip_of(server)
  return server:get_addr():match('^(.+):%d+$') -- nil for the unix socket of the request queue
end

local function is_in_rotation(txn, name, server)
  local checked_backend = txn.f:be_name():gsub('%.unsafe$', '') -- the backend for POSTs has no health checks
  return not is_true(server:is_draining()) and is_true(txn.f:srv_is_up(checked_backend .. '/' .. name))
end

-- Returns the servers at an IP address that have a weight, or nil if no other host is in rotation.
local function find_servers_to_avoid(txn, ip)
  local found = {}
  local has_other_host = false
  for name, server in pairs(core.backends[txn.f:be_name()].servers) do
    local server_ip = server:get_weight() > 0 and ip_of(server)
    if server_ip and server_ip == ip then table.insert(found, { name = name, server = server })
    elseif server_ip then has_other_host = has_other_host or is_in_rotation(txn, name, server) end
  end
  return has_other_host and found or nil
end

local function count_hosts(txn, prefix)
  local seen = {}
  local count = 0
  for name, server in pairs(core.backends[txn.f:be_name()].servers) do
    local ip = ip_of(server)
    if ip and not seen[ip] and is_in_rotation(txn, name, server) then seen[ip], count = true, count + 1 end
  end
  txn:set_var(prefix .. '.count', count)
  txn:set_var(prefix .. '.at', txn.f:date())
  return act.CONTINUE
end

-- Keeps the next attempt away from the host at an IP address. Returns whether another host can take that attempt.
local function avoid_host(txn, ip)
  local key = host_key(txn, ip)
  local servers = not avoided_hosts[key] and find_servers_to_avoid(txn, ip)
  -- HAProxy can interrupt a long search, and another request may have avoided the host in the meantime.
  if servers and not avoided_hosts[key] then avoided_hosts[key] = { servers = servers, requests = 0 } end
  local host = avoided_hosts[key]
  if not host then return false end
  host.requests = host.requests + 1
  last_avoidance = last_avoidance + 1
  avoidances[last_avoidance] = { key = key, until_ms = now_ms() + ${AVOID_MS_MAX} }
  txn:set_var('txn.muster_avoids', last_avoidance)
  txn:set_var('txn.muster_has_avoided', 1)
  txn:set_priority_class(-2047) -- if the other hosts are full, the retry gets their first free connection
  if host.servers ~= servers then return true end
  for _, entry in ipairs(servers) do
    entry.weight = entry.server:get_weight()
    listed[txn.f:be_name() .. '/' .. entry.name] = entry
    entry.server:set_weight('0')
  end
  return true
end

local function restore_host(number)
  local avoidance = avoidances[number]
  if not avoidance then return end
  avoidances[number] = nil
  local host = avoided_hosts[avoidance.key]
  host.requests = host.requests - 1
  if host.requests > 0 then return end
  avoided_hosts[avoidance.key] = nil
  for _, entry in ipairs(host.servers) do
    local server = entry.server
    entry.restored_ms = now_ms()
    -- If the weight is no longer 0, the agent has set a new one.
    if entry.weight and server:get_weight() == 0 then server:set_weight(tostring(entry.weight)) end
    -- A new weight doesn't make an idle server take requests from the backend's queue, but setting its limit does.
    if server:get_maxconn() > 0 then server:set_maxconn(tostring(server:get_maxconn())) end
  end
end

local function restore_expired_hosts()
  for number, avoidance in pairs(avoidances) do
    if avoidance.until_ms < now_ms() then restore_host(number) end
  end
end

local function show_avoided(applet)
  local lines = {}
  for name, entry in pairs(listed) do
    if not entry.restored_ms or now_ms() < entry.restored_ms + ${LISTED_MS} then
      table.insert(lines, name .. ' ' .. entry.weight .. '\\n')
    end
  end
  if #lines > 0 then applet:send(table.concat(lines)) end
end

core.register_action('muster_count_hosts', { 'http-req' }, count_hosts, 1)
core.register_action('muster_restore', { 'tcp-res' }, function(txn)
  restore_host(txn:get_var('txn.muster_avoids'))
  -- Otherwise a later \`txn:done\` would run the converter, and HAProxy crashes if one Lua function calls another that way.
  txn:unset_var('txn.muster_avoids')
  return act.CONTINUE
end)
core.register_converters('muster_restore', function(number) restore_host(tonumber(number)) end)
core.register_cli({ '${SHOW_AVOIDED.replace(' ', "', '")}' }, '${SHOW_AVOIDED}: list the real weights of avoided servers', show_avoided)
core.register_task(function()
  while true do
    core.msleep(${EXPIRY_INTERVAL_MS})
    -- HAProxy can interrupt the loop, and \`pairs\` can fail if the table has grown since. The next round makes up for it.
    pcall(restore_expired_hosts)
  end
end)`

/**
 * Reads the response to `SHOW_AVOIDED`. An HAProxy without Muster's script answers with its help, which gives no entries.
 * @returns the real weights by `backend/server`
 */
export function parseAvoided(response: string): Map<string, number> {
  const lines = [...response.matchAll(/^(\S+\/\S+) (\d+)$/gm)]
  return new Map(lines.map(([, server = '', weight]) => [server, Number(weight)]))
}
