/**
 * Decides whether each kind of caller may use a route, based on the route's `rights`, and explains why
 * a request is refused.
 */
import { isIP } from 'node:net'
import type { Role } from './responses/index.ts'
import type { RawResponse, RouteTable } from './endpoints.ts'
import { errorResponse, type ReceivedRequest } from './respond.ts'
import { type ApiRoute, findRoute } from './route.ts'
import { ROUTES } from './routes.ts'

/** The result of an access check: the route if the request is allowed, otherwise the error response. */
export type AccessCheckResult = { readonly route: ApiRoute } | { readonly refusal: RawResponse }

/**
 * Authorizes a request that arrived on the Unix socket. Such a request needs no key, because the
 * socket's file permissions restrict who can connect.
 */
export function authorizeSocketRequest(
  routes: RouteTable,
  { method, path }: ReceivedRequest,
): AccessCheckResult {
  const route = findRoute(routes, `${method} ${path}`)
  if (route?.rights.includes('socket')) return { route }
  const socketEndpoints = Object.entries(routes)
    .filter(([, { rights }]) => rights.includes('socket'))
    .map(([endpoint]) => endpoint.split(' '))
  const methods = socketEndpoints.filter(([, knownPath]) => knownPath === path).map(([name]) => name)
  if (methods.length > 0) return refuse(405, `${path} only accepts ${methods.join(', ')}`)
  const paths = new Set(socketEndpoints.map(([, knownPath]) => knownPath))
  return refuse(404, `this path does not exist; known paths are ${[...paths].join(', ')}`)
}

/**
 * Authorizes a request that carries a valid API key with the given role. An API key only gives access
 * to the public routes in `ROUTES`.
 */
export function authorizeApiKeyRequest(
  { method, path }: ReceivedRequest,
  role: Role,
): AccessCheckResult {
  const route = findRoute(ROUTES, `${method} ${path}`)
  if (route?.rights.includes(role)) return { route }
  if (role === 'metrics') return refuse(403, 'this key only allows GET /metrics')
  if (role === 'traefik') return refuse(403, 'this key only allows GET /v1/traefik')
  return route?.rights.includes('operator')
    ? refuse(403, 'this key is read-only; to get a key that can make changes, run: muster dashboard')
    : refuse(403, 'this request cannot be made with an API key; use the command line on this host')
}

/**
 * Authorizes a request from another agent. Requests with the `node` parameter are refused, so that an
 * agent can't have its request relayed to a third agent.
 */
export function authorizeAgentRequest(
  routes: RouteTable,
  request: ReceivedRequest,
  hasBalancerKey: boolean,
  node = 'this host',
): AccessCheckResult {
  const { method, path, query, ip, isRestricted } = request
  const route = query.has('node') ? undefined : findRoute(routes, `${method} ${path}`)
  if (route?.isCommand === true && isRestricted === true)
    return refuse(
      403,
      `${node} does not accept commands from ${ip}. To allow them, add "${ip}" to cluster.allow_commands_from in the agent's configuration on that host, and run muster handover there`,
    )
  if (route?.rights.includes('cluster')) return { route }
  if (!route?.rights.includes('balancer')) return refuse(403, 'other agents may not send this request')
  return hasBalancerKey ? { route } : refuse(403, 'this request requires the balancer key')
}

/**
 * Returns true if a `Host` header contains an IP address or one of this machine's `names`. Any other
 * domain could belong to a web page that is attempting a DNS rebinding attack.
 */
export function isAllowedHostHeader(header: string | undefined, names: readonly string[]): boolean {
  const match = /^(?:\[([^\]]+)\]|([^:]+))(?::\d+)?$/.exec(header ?? '')
  const host = (match?.[1] ?? match?.[2] ?? '').toLowerCase()
  return isIP(host) !== 0 || names.includes(host)
}

/**
 * Returns true if a browser sent the request from a page on another site or port. It checks the
 * `Sec-Fetch-Site` header, or `Origin` if that header is missing. The fallback is needed because, over
 * plain HTTP, browsers only send `Sec-Fetch-Site` to loopback addresses.
 */
export function isFromOtherSite(headers: Readonly<Record<string, unknown>>): boolean {
  const { origin, host, 'sec-fetch-site': site } = headers
  if (site !== undefined) return site !== 'same-origin' && site !== 'none'
  return typeof origin === 'string' && origin.replace(/^https?:\/\//, '') !== host
}

function refuse(status: number, error: string): AccessCheckResult {
  return { refusal: errorResponse(status, error) }
}
