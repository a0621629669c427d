import type * as z from 'zod'
import { hideSecretsInJson, type Log, messageOf, MusterError } from '../../base/tools/index.ts'
import type { ErrorResponse } from './responses/index.ts'
import type { ApiBackend, PeerEndpoint, RawResponse, RawRequest, RequestSender } from './endpoints.ts'
import { ApiResponseError, toApiError, NotFoundError, RefusedError } from './errors.ts'
import type { ApiRoute } from './route.ts'

/** A request that a server has received. */
export interface ReceivedRequest extends RequestSender {
  readonly method: string
  readonly path: string
  readonly query: URLSearchParams
  /**
   * Reads the body and parses it as JSON.
   * @throws ApiResponseError if the body is too large or isn't valid JSON
   */
  readonly readBody: () => Promise<unknown>
}

type Handler = (request: object, sender: RequestSender) => unknown

/**
 * The HTTP status for each expected error code. These are errors that the user can fix, and 422 means
 * that the configuration is invalid.
 */
const USER_ERRORS: Readonly<Record<string, number>> = {
  API_KEY_NEEDED: 409,
  API_PEER_UNREACHABLE: 502,
  API_INVALID_RESPONSE: 500,
  CONFIG_INVALID: 422,
  BALANCER_CONFIG: 422,
  BALANCER_TEMPLATE: 422,
  BALANCER_CONFIG_REFUSED: 422,
  BALANCER_BIND: 422,
  BALANCER_PLAN_STALE: 412,
  BALANCER_RELOAD_FAILED: 500,
}

/**
 * Produces the response to a request that has already been authorized. If the `node` parameter names
 * another host, the request is forwarded to that host's agent. This never throws: an error becomes an
 * error response, and unexpected errors are also logged.
 * @param backend undefined while the agent is starting
 */
export async function respond(
  route: ApiRoute,
  request: ReceivedRequest,
  backend: ApiBackend | undefined,
  log: Log,
): Promise<RawResponse> {
  if (backend === undefined) return errorResponse(503, 'the agent is starting; try again in a moment')
  try {
    const node = request.query.get('node') || backend.node
    const body =
      node === backend.node
        ? callHandler(route, request, backend)
        : forwardToNode(route, request, node, backend)
    return { status: 200, body: await body }
  } catch (error) {
    const status = toHttpStatus(error)
    if (status === undefined)
      log.error({ path: request.path, error: messageOf(error) }, 'a request to the API failed')
    return errorResponse(status ?? 500, messageOf(error))
  }
}

/**
 * Handles a request that this agent sends to itself, with the same validation and errors as a request
 * to another agent.
 * @throws RefusedError, NotFoundError or ApiResponseError
 */
export async function respondToSelf(
  route: ApiRoute,
  { method, path: url, body }: RawRequest,
  backend: ApiBackend | undefined,
  log: Log,
): Promise<unknown> {
  const [path = '', search] = url.split('?', 2)
  const request = { method, path, query: new URLSearchParams(search), readBody: async () => body }
  const response = await respond(route, request, backend, log)
  if (response.status === 200) return JSON.parse(serializeBody(response.body, route)) as unknown
  throw toApiError(response.status, (response.body as ErrorResponse).error)
}

/** Serializes a response body as JSON. Secrets are hidden, unless the route sets `showsSecrets`. */
export function serializeBody(body: unknown, route: ApiRoute | undefined): string {
  const json = JSON.stringify(body)
  return route?.showsSecrets ? json : hideSecretsInJson(json)
}

export function errorResponse(status: number, error: string): RawResponse {
  return { status, body: { error } }
}

async function callHandler(
  route: ApiRoute,
  request: ReceivedRequest,
  backend: ApiBackend,
): Promise<unknown> {
  const { method, path, ip, isRestricted } = request
  const handlers = backend.handlers as Readonly<Record<string, Handler | undefined>>
  const handler = handlers[`${method} ${path}`]
  if (handler === undefined)
    throw new NotFoundError(
      route.isForBalancers
        ? `${backend.node} is not a load balancer; send this request to a load balancer`
        : `${backend.node} does not run the component that handles ${path}`,
    )
  return await handler(await readRequest(route, request), { ip, isRestricted })
}

async function forwardToNode(
  route: ApiRoute,
  request: ReceivedRequest,
  node: string,
  backend: ApiBackend,
) {
  const { method, path } = request
  if (!route.rights.includes('cluster'))
    throw new ApiResponseError(400, `node: ${path} cannot be forwarded to another node`)
  const endpoint = `${method} ${path}` as PeerEndpoint
  return await backend.ask(node, endpoint, await readRequest(route, request))
}

/**
 * Reads and validates a request's query parameters and body.
 * @throws ApiResponseError if either is invalid
 */
async function readRequest(route: ApiRoute, { query, readBody }: ReceivedRequest): Promise<object> {
  // If a parameter is repeated, use its first value, because that is the value that the audit record
  // shows.
  const rawParams = Object.fromEntries([...query.keys()].map(name => [name, query.get(name)]))
  const params = route.query && parseOrReject(route.query, rawParams, [])
  const body = route.body && { body: parseOrReject(route.body, await readBody(), ['body']) }
  return { ...params, ...body }
}

/**
 * Validates a request's parameters or body against a schema.
 * @throws ApiResponseError with a message that names the first invalid parameter or field
 */
function parseOrReject<T>(schema: z.ZodType<T>, input: unknown, pathPrefix: readonly string[]): T {
  const result = schema.safeParse(input)
  if (result.success) return result.data
  const [{ path, message }] = result.error.issues as [z.core.$ZodIssue]
  const name = [...pathPrefix, ...path.filter(key => typeof key === 'string')].join('.')
  throw new ApiResponseError(400, `${name}: ${message}`)
}

/** Returns the HTTP status for an error, or undefined for an unexpected error. */
function toHttpStatus(error: unknown): number | undefined {
  if (error instanceof ApiResponseError) return error.status
  if (error instanceof RefusedError) return 409
  if (error instanceof NotFoundError) return 404
  return error instanceof MusterError ? USER_ERRORS[error.code] : undefined
}
