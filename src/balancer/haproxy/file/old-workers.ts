/**
 * Generates the lines with which an old HAProxy worker forwards new requests to the current worker
 * (docs/internals/request-queue.md).
 *
 * After a reload, the old worker keeps its idle connections, and accepts one more request on each. Its
 * list of servers can no longer be changed, so it must not choose a server. It only runs the frontend's
 * rules, which need the client's real connection. The current worker then routes the request, runs the
 * pool's rules, and writes the access log.
 */
import { type BalancerConfig, fnv1a, workerSocketDirectory } from '../config/config.ts'

/** The start of the names of all sections that this file generates. */
const SECTION_PREFIX = 'muster-old-workers.'
/** The start of the file names of the sockets on which the current worker receives the requests. */
export const OLD_WORKERS_SOCKET = 'old.'

/** The header that carries the request's ID and host to the current worker, for the access log. */
const HEADER = 'x-muster-request'
/** Effectively unlimited. The old worker times out the client, and the current worker the server. */
const NO_TIMEOUT = '24d'

/** Matches a custom line that reads something that only the client's own frontend knows. */
const READS_FRONTEND_STATE = /\b(?:var\(|capture\.|ssl_(?:fc|c_|f_)|(?:fc|fe|so)_|sc\d?_)/

const NO_FORWARDING = { rules: [], sections: [] }

/**
 * Returns the template data with which an HTTP frontend's requests are forwarded. Both lists are empty if the
 * user's own lines would behave differently for a forwarded request. For example, a pool's rule must not
 * let a request through because a variable that the frontend has set is missing.
 */
export function oldWorkerData(
  frontend: string,
  frontendLines: readonly string[],
  config: BalancerConfig,
) {
  const poolLines = Object.values(config.extra.pools).flat()
  if (poolLines.some(line => READS_FRONTEND_STATE.test(line))) return NO_FORWARDING
  if (frontendLines.some(line => line.startsWith('default_backend'))) return NO_FORWARDING
  const name = `${SECTION_PREFIX}${frontend}`
  const socket = `unix@${workerSocketDirectory(config)}/${OLD_WORKERS_SOCKET}${fnv1a(frontend).toString(36)}.sock`
  return {
    /** The frontend's rules. They must come after its other `http-request` rules, and before its routes. */
    rules: [
      `http-request lua.muster_find_worker ${socket} if { stopping }`,
      `use_backend ${name}.out if { var(txn.muster_has_successor) -m found }`,
    ],
    /** Two sections. The second is a frontend, which the template must complete with the routes. */
    sections: [
      ...sendingLines(`${name}.out`, socket),
      '',
      ...receivingLines(`${name}.in`, socket, config),
    ],
  }
}

/** Returns true if a frontend or a backend with this name comes from `oldWorkerData`. */
export function isOldWorkersSection(name: string): boolean {
  return name.startsWith(SECTION_PREFIX)
}

/** A request keeps its HTTP version, because gRPC needs HTTP/2, and some of a pool's rules depend on it. */
function sendingLines(name: string, socket: string): string[] {
  return section(`backend ${name}`, [
    'timeout connect 5s',
    `timeout server ${NO_TIMEOUT}`,
    `timeout tunnel ${NO_TIMEOUT}`,
    'retry-on conn-failure',
    'http-reuse never',
    'http-request set-log-level silent',
    `http-request set-header ${HEADER} %[var(txn.muster_id)],%[var(txn.muster_host)]`,
    'use-server h2 if { fc_http_major ge 2 } !{ req.hdr(upgrade) -m found }',
    `server h1 ${socket} no-check send-proxy-v2`,
    `server h2 ${socket} no-check send-proxy-v2 proto h2 weight 0`,
  ])
}

function receivingLines(name: string, socket: string, { workerUser }: BalancerConfig): string[] {
  return section(`frontend ${name}`, [
    `bind ${socket} mode 600${workerUser === undefined ? '' : ' user haproxy'} accept-proxy`,
    `timeout client ${NO_TIMEOUT}`,
    // The PROXY protocol turns an IPv4 client into an IPv6 address if it connected to an IPv6 socket.
    'http-request set-src src,regsub(^::ffff:,)',
    `http-request set-var(txn.muster_id) req.hdr(${HEADER},1)`,
    `http-request set-var(txn.muster_host) req.hdr(${HEADER},2)`,
    `http-request del-header ${HEADER}`,
  ])
}

function section(title: string, lines: readonly string[]): string[] {
  return [title, ...lines.map(line => `    ${line}`)]
}

/** The part of Muster's Lua script that defines the action `muster_find_worker`. */
export const FIND_WORKER_LUA = `-- Tests whether a newer worker accepts this frontend's requests. There is none if HAProxy is shutting
-- down, or if the new configuration lacks the frontend. This worker then serves the request itself.
core.register_action('muster_find_worker', { 'http-req' }, function(txn, address)
  local socket = core.tcp()
  if socket:connect(address) then txn:set_var('txn.muster_has_successor', 1) end
  socket:close()
  return act.CONTINUE
end, 1)`
