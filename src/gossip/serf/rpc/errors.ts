import { type Address, formatAddress, MusterError, messageOf } from '../../../base/tools/index.ts'

/** An address on TCP, or the path of a unix socket. */
export type RpcTarget = Address | string

export function formatTarget(target: RpcTarget): string {
  return typeof target === 'string' ? target : formatAddress(target)
}

/** No agent answers at the RPC address. No request was sent. */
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
 * The agent has refused the request, or could not perform it. The error message comes from the agent.
 */
export class RpcRefusedError extends MusterError {
  readonly code = 'RPC_REFUSED'
}

/** The connection ended before the response. Whether the request was performed is unknown. */
export class RpcClosedError extends MusterError {
  readonly code = 'RPC_CLOSED'

  constructor(options?: { cause?: unknown }) {
    super('the connection is closed', options)
  }
}

/** The response did not arrive in time. Whether the request was performed is unknown. */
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
