import { request } from 'node:http'
import type { ErrorResponse } from '../responses/index.ts'
import type { ResponseOf, ClientRequestOf, EndpointFor } from '../endpoints.ts'
import { AgentUnreachableError, ApiResponseError, toApiError } from '../errors.ts'
import { toRawRequest } from '../raw-request.ts'
import { sendJsonRequest } from './response.ts'

/** The default timeout for a response. A request's `wait` parameter must be shorter than this. */
const RESPONSE_MS_MAX = 10_000
/**
 * The endpoints that get a longer timeout. Some of them wait for HAProxy to check or load its
 * configuration, and some query the load balancers several times in a row. The rest are steps of a
 * deploy, which has to wait for a busy host.
 */
const SLOW_ENDPOINTS: readonly string[] = [
  'POST /internal/notify-test',
  'POST /v1/apply',
  'POST /v1/drain',
  'DELETE /v1/drain',
  'GET /internal/application',
  'POST /internal/firewall',
  'POST /internal/offer',
  'POST /internal/application-deploy',
  'POST /internal/deploy-interrupt',
]
const SLOW_MS_MAX = 60_000
/**
 * The maximum length of a path, including its query string. The agent accepts up to 8 KiB for the path
 * and the headers together.
 */
const PATH_BYTES_MAX = 7_000

/**
 * The last arguments of `apiRequest`. `request` is optional if the endpoint has no required parameter.
 */
type Arguments<Request> = object extends Request
  ? [request?: Request, signal?: AbortSignal]
  : [request: Request, signal?: AbortSignal]

/**
 * Sends a request to a running agent over its Unix socket, and returns the response body. The types of
 * the request and response come from the endpoint's entry in the route table.
 * @throws AgentUnreachableError, RefusedError, NotFoundError or ApiResponseError
 */
export async function apiRequest<E extends EndpointFor<'socket'>>(
  socketPath: string,
  endpoint: E,
  ...[params, signal]: Arguments<ClientRequestOf<E>>
): Promise<ResponseOf<E>> {
  const { method, path, body } = toRawRequest(endpoint, params)
  if (path.length > PATH_BYTES_MAX) {
    throw new ApiResponseError(
      414,
      'the request was not sent to the agent, because its parameters are too long',
    )
  }
  const timeout = SLOW_ENDPOINTS.includes(endpoint) ? SLOW_MS_MAX : RESPONSE_MS_MAX
  const options = { socketPath, method, path, agent: false, timeout, signal }
  const response = await sendJsonRequest(request(options), body).catch((cause: unknown) => {
    throw new AgentUnreachableError(socketPath, { cause })
  })
  if (response.status === 200) return response.body as ResponseOf<E>
  throw toApiError(
    response.status,
    (response.body as Partial<ErrorResponse>).error ?? 'the agent refused the request',
  )
}

/** Returns the path of the socket for Serf's RPC, given the path of the API's socket. */
export function toRpcSocketPath(socketPath: string): string {
  return `${socketPath}.rpc`
}
