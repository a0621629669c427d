import { MusterError } from '../base/index.ts'
import type { Why } from './answers/index.ts'

/** No valid answer came from the agent's socket, or this user may not use the socket. */
export class AgentUnreachableError extends MusterError {
  readonly code = 'AGENT_UNREACHABLE'
  /** True if there may be an agent, but this user may not use the socket. */
  readonly isForbidden: boolean
  constructor(socketPath: string, options: { cause: unknown }) {
    const isForbidden = ['EACCES', 'EPERM'].includes(
      (options.cause as NodeJS.ErrnoException).code ?? '',
    )
    super(
      isForbidden
        ? `permission denied: this user may not use ${socketPath}. Run the command with sudo, or as the agent's user`
        : `no agent answers on ${socketPath}. If it uses another socket, name that with --socket or MUSTER_API_SOCKET`,
      options,
    )
    this.isForbidden = isForbidden
  }
}

/** An error with its HTTP status: the request is invalid or too long, or the agent has failed. */
export class ApiResponseError extends MusterError {
  readonly code = 'API_ANSWER'
  readonly status: number
  constructor(status: number, message: string) {
    super(message)
    this.status = status
  }
}

/** The API cannot listen on the TCP address. Nothing is left open. */
export class ApiListenError extends MusterError {
  readonly code = 'API_LISTEN'
}

/** Another agent uses the socket. This agent has not started. */
export class SocketTakenError extends MusterError {
  readonly code = 'API_SOCKET_TAKEN'
  constructor(socketPath: string) {
    super(
      `another agent already uses ${socketPath}. To run two agents on one machine, give this one its own -run-dir and ` +
        '-state-dir, and its own socket if MUSTER_API_SOCKET, -socket or api.socket is set',
    )
  }
}

/** The agent refused the request and changed nothing. The message says what to do. */
export class RefusedError extends MusterError {
  readonly code = 'API_REFUSED'
  /** The reason as a code, if it has one. */
  readonly why: Why | undefined
  constructor(message: string, why?: Why) {
    super(message)
    this.why = why
  }
}

/** Nothing was found for the name in the request, or no balancer answered. */
export class NotFoundError extends MusterError {
  readonly code = 'API_NOT_THERE'
}
