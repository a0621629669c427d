import { MusterError } from '../../../base/tools/index.ts'

/** The node could not start. No socket is left open. */
export class StartError extends MusterError {
  readonly code = 'MEMBERLIST_START'
}

/** A message over TCP got no valid response. This node has changed nothing. */
export class ExchangeError extends MusterError {
  readonly code = 'MEMBERLIST_EXCHANGE'
}

/** The address to join is invalid, or its host name could not be resolved. */
export class TargetError extends MusterError {
  readonly code = 'MEMBERLIST_TARGET'
}

/** Gossiping a change took too long or was stopped. This node has applied the change. */
export class MemberlistTimeoutError extends MusterError {
  readonly code = 'MEMBERLIST_BROADCAST_TIMEOUT'
}
