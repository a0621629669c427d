import { hasCode, type Log, messageOf, MusterError, VERSION } from '../base/index.ts'
import { parseDeployProgress } from './deploy.ts'
import { ROLES } from './access.ts'
import { NotFoundError, RefusedError } from './errors.ts'
import { parseHistoryQuery, timeParam } from './history.ts'
import { parseLogQuery } from './logs.ts'
import { metricsText } from './metrics.ts'
import { filterParam, numberParam, QueryError, reasonParam, subjectParam, textParam } from './query.ts'
import type { ReportBackend } from './report.ts'
import type { ApiBackend } from './status.ts'

export interface ApiResponse {
  readonly status: number
  readonly body: unknown
}

type Route = (backend: ApiBackend, query: URLSearchParams) => unknown

export const STARTING = 'the agent is starting; ask again in a moment'
const USER_CHARACTERS_MAX = 64
const EVENTS_WAIT_MS_MAX = 30_000
/** 30 days. Without a maximum, the wait could end at a date that JavaScript cannot format. */
const DRAIN_WAIT_MS_MAX = 30 * 24 * 3_600_000

const ROUTES: Readonly<Record<string, Readonly<Record<string, Route>>>> = {
  '/v1/status': { GET: backend => backend.status() },
  '/v1/harm': { GET: async backend => ({ verdict: await backend.verdict() }) },
  '/v1/report': { GET: (backend, query) => reporterOf(backend).moment(timeParam(query, 'at')) },
  '/v1/traffic': { GET: backend => reporterOf(backend).traffic() },
  '/metrics': {
    GET: async backend =>
      metricsText(await reporterOf(backend).moment(), reporterOf(backend).traffic()),
  },
  '/v1/keys': {
    GET: backend => ({ keys: backend.keys.list() }),
    POST: (backend, query) => backend.keys.add(roleParam(query), userParam(query)),
    DELETE: async (backend, query) => ({
      keys: await backend.keys.revoke(requiredParam(query, 'which'), userParam(query)),
    }),
  },
  '/v1/members': { GET: async backend => ({ members: await backend.members() }) },
  '/v1/version': { GET: () => ({ version: VERSION }) },
  '/v1/events': {
    GET: (backend, query) => {
      const waitMs = Math.min(numberParam(query, 'wait') ?? 0, EVENTS_WAIT_MS_MAX)
      return backend.events(numberParam(query, 'since'), waitMs)
    },
  },
  '/v1/restart': {
    POST: async (backend, query) => {
      await backend.restart(serviceParams(query))
      return { restart: 'begun' }
    },
  },
  '/v1/rollout': { GET: (backend, query) => backend.rollout(requiredParam(query, 'service')) },
  '/v1/release': {
    POST: (backend, query) => backend.releases.begin(serviceParams(query), 'in-force'),
    GET: (backend, query) =>
      backend.releases.report(requiredParam(query, 'id'), numberParam(query, 'after') ?? 0),
    DELETE: (backend, query) => {
      backend.releases.stop(requiredParam(query, 'id'))
      return { stop: 'begun' }
    },
  },
  // Other agents must not use this path: it runs a command that is not in force yet.
  '/v1/planned-release': {
    POST: (backend, query) => backend.releases.begin(serviceParams(query), 'files'),
  },
  '/v1/deploy': {
    POST: (backend, query) => backend.deploys.report(parseDeployProgress(query)),
    DELETE: (backend, query) => {
      backend.deploys.stop(requiredParam(query, 'service'), textParam(query, 'user'))
      return { stop: 'begun' }
    },
  },
  '/v1/host': { GET: backend => backend.host() },
  // Other agents ask for this. Its form belongs to `agent/containers`.
  '/v1/routes': { GET: backend => ({ routes: backend.routes() }) },
  // Takes the running version of a service out of traffic. The next restart ends that.
  '/v1/reject': {
    POST: async (backend, query) => {
      await backend.reject(serviceParams(query))
      return { drain: 'begun' }
    },
  },
  '/v1/drain': {
    POST: (backend, query) =>
      backend.drain({
        ...targetParams(query),
        ...forceParams(query),
        user: textParam(query, 'user'),
        waitMs: drainWaitParam(query),
      }),
    DELETE: (backend, query) =>
      backend.undrain({ ...targetParams(query), user: textParam(query, 'user') }),
  },
  '/v1/drains': {
    GET: (backend, query) => backend.drains(query.has('server') ? targetParams(query) : undefined),
  },
  '/v1/leave-check': {
    POST: async (backend, query) => {
      await backend.assertMayLeave(forceParams(query))
      return { leave: 'this node may leave' }
    },
  },
  '/v1/history': { GET: (backend, query) => backend.history(parseHistoryQuery(query)) },
  '/v1/logs': { GET: (backend, query) => backend.logs(parseLogQuery(query)) },
  '/v1/why': { GET: (backend, query) => backend.why(subjectParam(query)) },
  '/v1/plan': { GET: backend => backend.configuring.plan() },
  '/v1/apply': { POST: (backend, query) => backend.configuring.apply(applyParams(query)) },
  '/v1/rollback': {
    POST: (backend, query) =>
      backend.configuring.rollback({ ...applyParams(query), to: numberParam(query, 'to') }),
  },
  '/v1/generations': { GET: backend => ({ generations: backend.configuring.generations() }) },
  // Ends this agent process, so that a new one can take over its services.
  '/v1/handover': {
    POST: async backend => {
      await backend.handover()
      return { handover: 'begun' }
    },
  },
}

/**
 * The paths that the agents of other hosts may use. Whoever has the ring key can read status and logs,
 * and restart or reject services, but cannot run other commands.
 */
const PEER_PATHS = new Set([
  ...['/v1/status', '/v1/version', '/v1/report', '/v1/logs', '/v1/routes'],
  ...['/v1/restart', '/v1/rollout', '/v1/release', '/v1/reject', '/v1/deploy', '/v1/host'],
])

export function isForPeers(url: string): boolean {
  const [path = '', query] = url.split('?', 2)
  return PEER_PATHS.has(path) && !new URLSearchParams(query).has('node') // nobody forwards twice
}

/**
 * Answers one request. With the parameter `node`, another agent answers it. Never throws: after
 * an error, the answer contains the error's message. Unexpected errors are also logged.
 * @param backend undefined while the agent starts
 */
export async function respond(
  method: string,
  url: string,
  backend: ApiBackend | undefined,
  log: Log,
): Promise<ApiResponse> {
  const [path = '', query = ''] = url.split('?', 2)
  const methods = Object.hasOwn(ROUTES, path) ? ROUTES[path] : undefined
  if (methods === undefined)
    return errorResponse(
      404,
      `this path does not exist; known paths are ${Object.keys(ROUTES).join(', ')}`,
    )
  const route = Object.hasOwn(methods, method) ? methods[method] : undefined
  if (route === undefined)
    return errorResponse(405, `${path} accepts only ${Object.keys(methods).join(', ')}`)
  if (backend === undefined) return errorResponse(503, STARTING)
  try {
    const params = new URLSearchParams(query)
    const node = textParam(params, 'node')
    params.delete('node')
    if (node === undefined || node === backend.node)
      return { status: 200, body: await route(backend, params) }
    if (!PEER_PATHS.has(path)) throw new QueryError(`node: ${path} works only on this node`)
    return await backend.askNode(node, { method, path: `${path}?${params.toString()}` })
  } catch (error) {
    if (error instanceof QueryError) return errorResponse(400, error.message)
    if (error instanceof RefusedError) return errorResponse(409, error.message)
    if (error instanceof NotFoundError) return errorResponse(404, error.message)
    if (hasCode(error, 'API_PEER_UNREACHABLE')) return errorResponse(502, messageOf(error))
    const status = error instanceof MusterError ? USER_ERRORS[error.code] : undefined
    if (status !== undefined) return errorResponse(status, messageOf(error))
    log.error({ path, error: messageOf(error) }, 'a request to the API failed')
    return errorResponse(500, messageOf(error))
  }
}

/** @throws NotFoundError if this node is not a balancer */
export function reporterOf({ reporter, node }: ApiBackend): ReportBackend {
  if (reporter === undefined) throw new NotFoundError(`${node} is not a balancer; ask a balancer`)
  return reporter
}

function requiredParam(query: URLSearchParams, name: string): string {
  const value = textParam(query, name)
  if (value === undefined) throw new QueryError(`${name}: the parameter is missing`)
  return value
}

function roleParam(query: URLSearchParams) {
  const role = ROLES.find(name => name === query.get('role'))
  if (role === undefined) throw new QueryError(`role: takes ${ROLES.join(', ')}`)
  return role
}

function userParam(query: URLSearchParams): string {
  return requiredParam(query, 'user').replaceAll(/\p{C}/gu, '').slice(0, USER_CHARACTERS_MAX)
}

function targetParams(query: URLSearchParams) {
  return { server: requiredParam(query, 'server'), pool: filterParam(query, 'pool') }
}

function serviceParams(query: URLSearchParams) {
  return { service: requiredParam(query, 'service'), user: textParam(query, 'user') }
}

function forceParams(query: URLSearchParams) {
  return { force: query.get('force') === '1', reason: reasonParam(query) }
}

/** Errors that the user can solve, with their HTTP status. 422: the configuration is wrong. */
const USER_ERRORS: Readonly<Record<string, number>> = {
  CONFIG_INVALID: 422,
  BALANCER_CONFIG: 422,
  BALANCER_TEMPLATE: 422,
  BALANCER_CONFIG_REFUSED: 422,
  BALANCER_BIND: 422,
  BALANCER_PLAN_STALE: 412,
  BALANCER_RELOAD_FAILED: 500,
  AGENT_NO_GENERATION: 404,
  AGENT_NOT_CONFIGURABLE: 404,
}

function applyParams(query: URLSearchParams) {
  return {
    dryRun: query.get('dry-run') === '1',
    reload: query.get('reload') === '1',
    user: textParam(query, 'user'),
    plan: filterParam(query, 'plan'),
  }
}

function drainWaitParam(query: URLSearchParams): number | undefined {
  const waitMs = numberParam(query, 'wait')
  if (waitMs !== undefined && waitMs > DRAIN_WAIT_MS_MAX)
    throw new QueryError(`wait: at most ${DRAIN_WAIT_MS_MAX} ms, which is 30 days`)
  return waitMs
}

function errorResponse(status: number, error: string): ApiResponse {
  return { status, body: { error } }
}
