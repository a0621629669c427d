import { request } from 'node:http'
import type { ErrorAnswer } from '../answers/index.ts'
import type { AnswerOf, ClientRequestOf, EndpointFor } from '../endpoints.ts'
import { AgentUnreachableError, ApiResponseError, errorOfStatus } from '../errors.ts'
import { toRawRequest } from '../raw-request.ts'
import { answerOf } from './answer.ts'

/** Time limit for an answer. The parameter `wait` of a request must be shorter. */
const ANSWER_MS_MAX = 10_000
/** `POST /v1/apply` responds when HAProxy has checked and loaded its file. On a busy host, that takes long. */
const RELOAD_MS_MAX = 60_000
/** Maximum length of a path with parameters. The agent accepts 8 KiB, including headers. */
const PATH_BYTES_MAX = 7_000

/**
 * The last arguments of `apiRequest`. `request` is optional if the endpoint has no required parameter.
 */
type Arguments<Request> = object extends Request
  ? [request?: Request, signal?: AbortSignal]
  : [request: Request, signal?: AbortSignal]

/**
 * Sends a request to a running agent. The endpoint's row has its parameters and its response.
 * @throws AgentUnreachableError, RefusedError, NotFoundError or ApiResponseError
 */
export async function apiRequest<E extends EndpointFor<'socket'>>(
  socketPath: string,
  endpoint: E,
  ...[given, signal]: Arguments<ClientRequestOf<E>>
): Promise<AnswerOf<E>> {
  const { method, path, body } = toRawRequest(endpoint, given)
  if (path.length > PATH_BYTES_MAX) {
    throw new ApiResponseError(414, 'the parameters are too long for the agent; nothing was sent')
  }
  const timeout = endpoint === 'POST /v1/apply' ? RELOAD_MS_MAX : ANSWER_MS_MAX
  const options = { socketPath, method, path, agent: false, timeout, signal }
  const answer = await answerOf(request(options), body).catch((cause: unknown) => {
    throw new AgentUnreachableError(socketPath, { cause })
  })
  if (answer.status === 200) return answer.body as AnswerOf<E>
  throw errorOfStatus(
    answer.status,
    (answer.body as Partial<ErrorAnswer>).error ?? 'the agent refused the request',
  )
}

/** Returns the path of the socket for Serf's RPC, given the path of the API's socket. */
export function rpcSocketOf(socketPath: string): string {
  return `${socketPath}.rpc`
}
