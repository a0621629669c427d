import { ApiResponseError } from '../../cluster/api/index.ts'

/** True for the error with which an agent answers while it starts. */
export function isAgentStarting(failure: unknown): boolean {
  return failure instanceof ApiResponseError && failure.status === 503
}
