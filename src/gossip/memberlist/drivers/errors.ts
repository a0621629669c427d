import { MusterError } from '../../../base/tools/index.ts'

/** Thrown if the node couldn't start. No socket is left open. */
export class StartError extends MusterError {
  readonly code = 'MEMBERLIST_START'
}

/** Thrown if a message that was sent over TCP got no valid response. This node's state is unchanged. */
export class ExchangeError extends MusterError {
  readonly code = 'MEMBERLIST_EXCHANGE'
}

/** The address to join is invalid, or its host name could not be resolved. */
export class TargetError extends MusterError {
  readonly code = 'MEMBERLIST_TARGET'
}

/**
 * Thrown if gossiping a change timed out or was stopped. The change has still been applied on this
 * node.
 */
export class MemberlistTimeoutError extends MusterError {
  readonly code = 'MEMBERLIST_BROADCAST_TIMEOUT'
}
