import { messageOf, MusterError } from '../../../base/tools/index.ts'

/** Describes a problem, for example why a configuration isn't active or why a file can't be written. */
export interface HaproxyProblem {
  /** A stable code, such as `ENOSPC`. Empty if there is none. */
  readonly code: string
  readonly message: string
}

/** Converts any thrown value to a code and a message. */
export function toHaproxyProblem(failure: unknown): HaproxyProblem {
  const code = (failure as { readonly code?: unknown } | undefined)?.code
  return { code: typeof code === 'string' ? code : '', message: messageOf(failure) }
}

/** HAProxy is not installed. Nothing was started or changed. */
export class HaproxyMissingError extends MusterError {
  readonly code = 'BALANCER_HAPROXY_MISSING'
  constructor(path: string, options?: { cause: unknown }) {
    super(
      `cannot run ${path}; install HAProxy 2.6 or newer (Debian: apt-get install haproxy), ` +
        'or set balancer.haproxy',
      options,
    )
  }
}

export class HaproxyTooOldError extends MusterError {
  readonly code = 'BALANCER_HAPROXY_TOO_OLD'
  constructor(path: string, version: string) {
    super(`${path} is version ${version}; Muster needs HAProxy 2.6 or newer. Nothing was started`)
  }
}

/** HAProxy's configuration check rejected the new file. The previous configuration stays active. */
export class ConfigRefusedError extends MusterError {
  readonly code = 'BALANCER_CONFIG_REFUSED'
  /** @param message HAProxy's error message */
  constructor(refusedPath: string, message: string) {
    super(
      `HAProxy refused the new configuration, saved as ${refusedPath}. ` +
        `The previous configuration, if any, is still in use. HAProxy reported:\n${message}`,
    )
  }
}

/** A template is invalid or can't be used. The previous configuration stays active. */
export class TemplateError extends MusterError {
  readonly code = 'BALANCER_TEMPLATE'
}

/** The configuration contains a value that HAProxy can't use. Nothing was started. */
export class BalancerConfigError extends MusterError {
  readonly code = 'BALANCER_CONFIG'
}

/** HAProxy's runtime socket didn't respond. HAProxy may have executed some of the commands. */
export class RuntimeSocketError extends MusterError {
  readonly code = 'BALANCER_RUNTIME_SOCKET'
}

/** A reload failed. The old worker keeps serving requests with the old configuration. */
export class ReloadFailedError extends MusterError {
  readonly code = 'BALANCER_RELOAD_FAILED'
}

/** HAProxy did not become ready, and was stopped. Its new configuration file stays in place. */
export class HaproxyStartError extends MusterError {
  readonly code = 'BALANCER_HAPROXY_START'
  constructor(reason: string, options?: { cause: unknown }) {
    super(
      `HAProxy did not start: ${reason}. Its output in the log shows the reason, such as a port that is already in use`,
      options,
    )
  }
}

/** HAProxy gave an unexpected reply, so it may not have executed the command. */
export class UnknownReplyError extends MusterError {
  readonly code = 'BALANCER_UNKNOWN_REPLY'
}

/** HAProxy cannot listen on an address. No start or reload was tried. */
export class BindError extends MusterError {
  readonly code = 'BALANCER_BIND'
  /** The address as it is written in the configuration. */
  readonly address: string
  constructor(message: string, address: string, options?: { cause: unknown }) {
    super(message, options)
    this.address = address
  }
}

/**
 * The operator confirmed a plan, but the files or HAProxy changed in the meantime. Nothing was applied.
 */
export class PlanStaleError extends MusterError {
  readonly code = 'BALANCER_PLAN_STALE'
  constructor(id: string) {
    super(`plan ${id} is out of date; nothing was done. To see the current plan: muster plan`)
  }
}
