import { MusterError } from '../../base/tools/index.ts'
import type { Why } from './responses/index.ts'

/** The connection was established, but no response arrived before the timeout. */
export class LateResponseError extends Error {}

/** No valid response came from the agent's socket, or this user may not use the socket. */
export class AgentUnreachableError extends MusterError {
  readonly code = 'AGENT_UNREACHABLE'
  /** True if there may be an agent, but this user may not use the socket. */
  readonly isForbidden: boolean
  /** True if the agent accepted the request, but didn't respond in time. */
  readonly isLate: boolean
  constructor(socketPath: string, options: { cause: unknown }) {
    const { code = '' } = options.cause as NodeJS.ErrnoException
    const isForbidden = ['EACCES', 'EPERM'].includes(code)
    super(
      isForbidden
        ? `permission denied: this user may not use ${socketPath}. Run the command with sudo, or as the agent's user`
        : options.cause instanceof LateResponseError
          ? `the agent on ${socketPath} did not answer in time, but it may still carry out the request`
          : `no agent is responding on ${socketPath}. If the agent uses another socket, specify it with --socket or MUSTER_API_SOCKET`,
      options,
    )
    this.isLate = options.cause instanceof LateResponseError
    this.isForbidden = isForbidden
  }
}

/**
 * An API error with its HTTP status. Either the request was invalid or too long, or the agent failed to
 * handle it.
 */
export class ApiResponseError extends MusterError {
  readonly code = 'API_RESPONSE'
  readonly status: number
  constructor(status: number, message: string) {
    super(message)
    this.status = status
  }
}

/**
 * Another agent didn't respond, or refused the connection. This doesn't say whether its host is up or
 * down.
 */
export class PeerUnreachableError extends MusterError {
  readonly code = 'API_PEER_UNREACHABLE'
}

/** Another agent's response was too large or didn't match its schema, so none of it was used. */
export class InvalidResponseError extends MusterError {
  readonly code = 'API_INVALID_RESPONSE'
  constructor(node: string, problem: string) {
    super(`the agent on ${node} sent an invalid response: ${problem}`)
  }
}

const KEY_NEEDED_MESSAGES = {
  cluster:
    "agents need a cluster key to send requests to each other. Create one with muster keygen, and set it as cluster.encrypt in the agent's configuration on every host. In containers, set MUSTER_CLUSTER_ENCRYPT",
  balancer:
    "load balancers need a balancer key to send this request to each other. Create one with muster keygen, and set it as cluster.balancer_key in the agent's configuration on every load balancer",
  port: 'agents need a cluster key and api.peer_port to send requests to each other, but this agent has no peer port. Set api.peer_port to the same value on every host, usually 7947',
}

/**
 * This agent can't send requests to other agents, because it lacks the required key or has no peer
 * port. Nothing was sent.
 */
export class KeyNeededError extends MusterError {
  readonly code = 'API_KEY_NEEDED'
  readonly missing: keyof typeof KEY_NEEDED_MESSAGES
  constructor(missing: keyof typeof KEY_NEEDED_MESSAGES) {
    super(KEY_NEEDED_MESSAGES[missing])
    this.missing = missing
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
  /** The reason for the refusal in machine-readable form, if available. */
  readonly why: Why | undefined
  constructor(message: string, why?: Why) {
    super(message)
    this.why = why
  }
}

/** Nothing was found for the name in the request, or no load balancer responded. */
export class NotFoundError extends MusterError {
  readonly code = 'API_NOT_THERE'
}

/** Converts the HTTP status and the message of an agent's response into the matching error. */
export function toApiError(status: number, message: string): Error {
  if (status === 409) return new RefusedError(message)
  return status === 404 ? new NotFoundError(message) : new ApiResponseError(status, message)
}
