import type { ReplaceCause } from './replacement.ts'

/** Why a service is in its current state. The agent formats this as a sentence for the user. */
export type ServiceReason = Cause & {
  /** The line of the service's output that explains its failure. */
  readonly line?: string
  /** True if the failure shows that a script has Windows line endings. */
  readonly hasCrlf?: true
}

type Cause =
  | { readonly code: 'asked-to-stop' }
  /** The instance is unhealthy, so a new instance replaces it. */
  | { readonly code: 'being-replaced'; readonly cause: ReplaceCause }
  /**
   * The main process exited. `status` is undefined if a previous agent started the process without a
   * shim, or if the shim was killed.
   */
  | {
      readonly code: 'exited'
      readonly status: number | undefined
      /**
       * The signal that `status` may stand for. A shim can't tell an exit status such as 143 from
       * termination by the corresponding signal (SIGTERM).
       */
      readonly orSignal?: string
      /**
       * The IDs of the processes that the command left running in the background, and that were then
       * killed.
       */
      readonly background?: readonly number[]
    }
  | { readonly code: 'killed'; readonly signal: string }
  /**
   * The service was killed with SIGKILL because it was still running `timeoutMs` after its stop signal.
   */
  | { readonly code: 'stop-timeout'; readonly timeoutMs: number }
  /**
   * The instance was killed because memory ran out. If `bytes` (the instance's size) is set, the agent
   * killed it because the host was nearly out of memory. Otherwise, the kernel killed the container.
   */
  | { readonly code: 'out-of-memory'; readonly bytes?: number }
  /** The service could not be started. `words` is the error message. */
  | { readonly code: 'not-started'; readonly words: string }
  /** The service is running, but its last readiness probe failed. */
  | {
      readonly code: 'probe-failed'
      readonly problem: string
      readonly also?: ReadyAdvice
      /** True if the problem has lasted so long that commands should stop waiting for the service. */
      readonly isLasting?: true
    }
  /** The service was not ready in time, so it was stopped. */
  | {
      readonly code: 'ready-timeout'
      readonly timeoutMs: number
      readonly problem: string | undefined
      readonly also: ReadyAdvice
    }
  /**
   * The service is waiting for its port to be released by `holder`, an instance that will be replaced
   * or removed.
   */
  | { readonly code: 'port-taken'; readonly port: number; readonly holder: string }
  /**
   * The service is waiting for `holder` to exit, because it replaces `holder` and uses the same volume.
   */
  | { readonly code: 'volume-taken'; readonly holder: string }

/** Advice for a service that does not become ready. The code says which setting to change. */
export interface ReadyAdvice {
  readonly code: `ready-${'other-host' | 'other-path' | 'other-request' | 'other-port' | 'other-address' | 'no-http' | 'server-error' | 'more-time'}`
  /** The `Host` header that the readiness check sent. */
  readonly host?: string
}

/**
 * Why a readiness check that passed says little about the service: the check only received a redirect,
 * or only an HTTP/2 response.
 */
export type CheckLimit =
  | { readonly code: 'ready-redirect'; readonly location: string }
  | { readonly code: 'ready-http2'; readonly pool?: string | undefined }

/**
 * The result of a command that runs to completion, such as `pre_deploy` or a scheduled service. Only
 * `run-done` means success.
 */
export type RunEnd =
  | { readonly code: 'run-done' | 'run-stopped' }
  | { readonly code: 'run-timeout'; readonly timeoutMs: number; readonly setting: string }
  | ServiceReason
