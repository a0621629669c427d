import { MusterError } from '../../base/tools/index.ts'

/**
 * The agent's state does not allow the action, for example after a leave. Nothing was done.
 */
export class SerfStateError extends MusterError {
  readonly code = 'SERF_STATE'
}

/** A user event, query or response is larger than its limit. Nothing was sent. */
export class MessageTooLargeError extends MusterError {
  readonly code = 'SERF_TOO_LARGE'
}

/** The response is too late, or this node has already responded. Nothing was sent. */
export class ResponseRefusedError extends MusterError {
  readonly code = 'SERF_RESPONSE_REFUSED'
}

/** Gossiping a message took too long. Some members may not have received it. */
export class BroadcastTimeoutError extends MusterError {
  readonly code = 'SERF_BROADCAST_TIMEOUT'
}

/** The keyring file is not a regular file. Nothing was written. */
export class KeyringFileError extends MusterError {
  readonly code = 'SERF_KEYRING_FILE'
}
