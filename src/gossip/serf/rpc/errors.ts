import { type Address, formatAddress, MusterError, messageOf } from '../../../base/tools/index.ts'

/** The address of an RPC server: either a TCP address or the path of a Unix socket. */
export type RpcTarget = Address | string

export function formatTarget(target: RpcTarget): string {
  return typeof target === 'string' ? target : formatAddress(target)
}

/** Thrown if no agent responds at the RPC address. No request was sent. */
export class RpcUnreachableError extends MusterError {
  readonly code = 'RPC_UNREACHABLE'

  constructor(address: RpcTarget, options: { cause: unknown }) {
    const reason = messageOf(options.cause)
    const advice =
      typeof address === 'string'
        ? 'for a Serf agent, specify its address with --rpc-addr or SERF_RPC_ADDR'
        : 'check that the agent is running, and that this is its RPC address'
    super(`No agent answers on ${formatTarget(address)} (${reason}); ${advice}`, options)
  }
}

/** The authentication key is missing or wrong. The connection cannot be used. */
export class RpcAuthError extends MusterError {
  readonly code = 'RPC_AUTH'
}

/**
 * Thrown if the agent refused a request or couldn't perform it. The error message comes from the agent.
 */
export class RpcRefusedError extends MusterError {
  readonly code = 'RPC_REFUSED'
}

/**
 * Thrown if the connection was closed before the response arrived. The agent may or may not have
 * performed the request.
 */
export class RpcClosedError extends MusterError {
  readonly code = 'RPC_CLOSED'

  constructor(options?: { cause?: unknown }) {
    super('the connection is closed', options)
  }
}

/**
 * Thrown if the response didn't arrive in time. The agent may or may not have performed the request.
 */
export class RpcTimedOutError extends MusterError {
  readonly code = 'RPC_TIMED_OUT'

  constructor(command: string, timeoutMs: number) {
    super(`no response to ${command} within ${timeoutMs} ms; the agent may still run the command`)
  }
}

/** The response is not valid Serf RPC. The connection was closed. */
export class RpcProtocolError extends MusterError {
  readonly code = 'RPC_PROTOCOL'
}
