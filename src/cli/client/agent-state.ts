import { ApiResponseError } from '../../cluster/api/index.ts'

/** Returns true if the error is the 503 response that an agent sends while it is starting. */
export function isAgentStarting(failure: unknown): boolean {
  return failure instanceof ApiResponseError && failure.status === 503
}
