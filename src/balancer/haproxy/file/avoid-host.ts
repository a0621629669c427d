/**
 * Steers a request's retry to a different host (docs/decisions/0022).
 *
 * When a host fails, its replicas die one after another. HAProxy's `option redispatch` only avoids the
 * server that just failed, so the retry could reach another replica on the same host and be lost there
 * too. HAProxy has no rule that runs each time it chooses a server. Instead, `muster_watch` sets the
 * weights of the host's servers to 0 just before HAProxy retries, and restores them as soon as the
 * retry reaches a server or the request ends.
 */

/**
 * A runtime command that lists the real weights of the servers whose weight the Lua script has ever set
 * to 0 in order to steer a retry away from their host.
 */
export const SHOW_AVOIDED = 'show muster-avoided'
/**
 * A runtime command that stops the Lua script from restoring the weight of a `backend/server`. It is
 * needed because the script can't tell whether a weight of 0 was set by the agent or by the script
 * itself.
 */
export const CLEAR_AVOIDED = 'clear muster-avoided'

/**
 * The maximum time for which a host is avoided. The limit is reached if the retry is delayed, for
 * example because the other hosts are at capacity.
 */
const AVOID_MS_MAX = 1_000
/**
 * While a retry is being steered away from a host, that host gets no new requests. If this lasts for
 * `AVOID_MS_MAX`, retries don't avoid the host again for this long. Otherwise, a malicious client could
 * keep the host out of rotation by sending requests that fail.
 */
const COOLDOWN_MS = 30_000
const EXPIRY_INTERVAL_MS = 250

/**
 * The rules that restore the weights of an avoided host's servers. They only run Lua if the request is
 * avoiding a host, and must come before the other `tcp-response` rules. The second rule handles a retry
 * that never reaches a server. It uses a converter because HAProxy 2.6 has no Lua actions in that
 * phase.
 */
export const RESTORE_LINES = [
  'tcp-response content lua.muster_restore if { var(txn.muster_avoids) -m found }',
  'http-after-response set-var(txn.muster_restored) var(txn.muster_avoids),lua.muster_restore',
]

/**
 * Returns a `condition` that is true if a pool has three servers on two hosts, and the rule (`line`)
 * that counts the hosts once a second.
 *
 * To steer a retry to another host, Lua must watch the attempt before it. Watching the first attempt
 * adds about 70% to HAProxy's CPU time for a GET, so normally only the second retry is steered. In a
 * pool this small, however, a request that crashes the application could then crash all three servers:
 * first the two on one host, and then the third. The condition therefore makes Lua watch the first
 * attempt too.
 *
 * The rule can't be a `tcp-response` rule, because in that phase a condition on `date` waits for the
 * response.
 */
export function threeServerPoolRules(pool: string): {
  readonly line: string
  readonly condition: string
} {
  const escapedPool = pool.replaceAll(/[^a-z\d]/gi, character => `_${character.charCodeAt(0)}_`)
  const prefix = `proc.muster_hosts.${escapedPool}`
  return {
    line: `http-request lua.muster_count_hosts ${prefix} if { nbsrv eq 3 } !{ date,sub(${prefix}.at) eq 0 }`,
    condition: `{ nbsrv eq 3 } { var(${prefix}.count) -m int eq 2 }`,
  }
}

/**
 * The part of Muster's Lua script that defines `avoid_host` and registers the related actions and
 * commands. The script must define `now_ms` first.
 */
export const AVOID_HOST_LUA = `-- The hosts that are being avoided, keyed by \`host_key\`. Each entry
-- has the servers whose weight was set to 0, a ticket for each request that is avoiding the host, and
-- the time at which the weights are restored at the latest.
local avoided_hosts = {}
-- The time at which each host's cooldown ends, keyed by \`host_key\`.
local cooldowns = {}
local ticket_count = 0
-- Every server that has ever been avoided, with its real weight while it is avoided. The key is the
-- backend name and the server name. They are separated by a space, because \`srv_is_up\` overwrites the
-- slash in its argument, and that would corrupt every equal string in Lua.
local known_servers = {}

-- Older versions of HAProxy return 0 and 1 for booleans, and Lua treats 0 as true.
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

-- Returns the servers at \`ip\` whose weight is above 0, or nil if no other host is in rotation.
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

-- Steers the request's next attempt away from the host at \`ip\`. Returns true if another host can take
-- that attempt.
local function avoid_host(txn, ip)
  local key = host_key(txn, ip)
  local servers = not avoided_hosts[key] and find_servers_to_avoid(txn, ip)
  if servers and cooldowns[key] then return true end
  -- Check again, because HAProxy can interrupt a long search, and another request may have started to
  -- avoid the host in the meantime.
  if servers and not avoided_hosts[key] then
    avoided_hosts[key] = { servers = servers, tickets = {}, until_ms = now_ms() + ${AVOID_MS_MAX} }
  end
  local host = avoided_hosts[key]
  if not host then return false end
  ticket_count = ticket_count + 1
  local ticket = key .. '#' .. ticket_count
  host.tickets[ticket] = true
  txn:set_var('txn.muster_avoids', ticket)
  txn:set_priority_class(-2047) -- if the other hosts are at capacity, the retry gets their first free connection
  if host.servers ~= servers then return true end
  for _, entry in ipairs(servers) do
    entry.weight = entry.server:get_weight()
    known_servers[txn.f:be_name() .. ' ' .. entry.name] = entry
    entry.server:set_weight('0')
  end
  return true
end

local function restore_host(key)
  local host = avoided_hosts[key]
  avoided_hosts[key] = nil
  for _, entry in ipairs(host.servers) do
    local server = entry.server
    -- If the weight is no longer 0, the agent has set a new one.
    if entry.weight and server:get_weight() == 0 then server:set_weight(tostring(entry.weight)) end
    entry.weight = nil
    -- Setting \`maxconn\` makes an idle server take requests from the backend's queue. Changing its
    -- weight doesn't.
    if server:get_maxconn() > 0 then server:set_maxconn(tostring(server:get_maxconn())) end
  end
end

local function return_ticket(ticket)
  local key = ticket:match('^(.*)#')
  local host = avoided_hosts[key]
  if not host then return end
  host.tickets[ticket] = nil
  if next(host.tickets) == nil then restore_host(key) end
end

local function enforce_time_limits()
  for key, host in pairs(avoided_hosts) do
    if host.until_ms < now_ms() then
      cooldowns[key] = now_ms() + ${COOLDOWN_MS}
      restore_host(key)
    end
  end
  for key, until_ms in pairs(cooldowns) do
    if until_ms < now_ms() then cooldowns[key] = nil end
  end
end

local function show_avoided(applet)
  local lines = {}
  for name, entry in pairs(known_servers) do
    table.insert(lines, name .. ' ' .. (entry.weight or entry.server:get_weight()) .. '\\n')
  end
  if #lines > 0 then applet:send(table.concat(lines)) end
end

local function clear_avoided(_, ...)
  local name = table.concat({ ... }, ' '):match('%S+/%S+') or ''
  local entry = known_servers[name:gsub('/', ' ')]
  if entry then entry.weight = nil end
end

core.register_action('muster_count_hosts', { 'http-req' }, count_hosts, 1)
core.register_action('muster_restore', { 'tcp-res' }, function(txn)
  return_ticket(txn:get_var('txn.muster_avoids'))
  -- Unset the variable so that a later \`txn:done\` doesn't run the \`muster_restore\` converter.
  -- HAProxy crashes if one Lua function triggers another in that way.
  txn:unset_var('txn.muster_avoids')
  return act.CONTINUE
end)
core.register_converters('muster_restore', return_ticket)
core.register_cli(${toLuaWordTable(SHOW_AVOIDED)}, '${SHOW_AVOIDED} : list the real weights of avoided servers', show_avoided)
core.register_cli(${toLuaWordTable(CLEAR_AVOIDED)}, '${CLEAR_AVOIDED} <backend>/<server> : keep its weight at 0', clear_avoided)
core.register_task(function()
  while true do
    core.msleep(${EXPIRY_INTERVAL_MS})
    -- Ignore errors, because \`pairs\` can fail if HAProxy interrupts the loop and the table grows in
    -- the meantime. The next iteration finishes the work.
    pcall(enforce_time_limits)
  end
end)`

/**
 * Parses the response to `SHOW_AVOIDED`. An HAProxy without Muster's script responds with its help
 * text, which yields no entries.
 * @returns the real weights, keyed by `backend/server`
 */
export function parseAvoidedServerWeights(response: string): Map<string, number> {
  const lines = [...response.matchAll(/^(\S+) (\S+) (\d+)$/gm)]
  return new Map(lines.map(([, backend, server, weight]) => [`${backend}/${server}`, Number(weight)]))
}

/** Returns the words of a command as a Lua table. */
function toLuaWordTable(command: string): string {
  return `{ '${command.split(' ').join("', '")}' }`
}
