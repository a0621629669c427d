import type { ReplaceCause } from './replacement.ts'

/** The reason for a service's state. The agent makes a sentence from it. */
export type ServiceReason = Cause & {
  /** The line of the service's output that explains its failure. */
  readonly line?: string
  /** True if the failure shows that a script has the line ends of Windows. */
  readonly hasCrlf?: true
}

type Cause =
  | { readonly code: 'asked-to-stop' }
  /** The instance is unhealthy, so a new instance replaces it. */
  | { readonly code: 'being-replaced'; readonly cause: ReplaceCause }
  /** The main process ended. `status` is undefined if an earlier agent started the process without a shim, or if the shim was killed. */
  | {
      readonly code: 'exited'
      readonly status: number | undefined
      /**
       * Set if `status` may really mean this signal. A shim reports both in the same way, such as 143
       * for SIGTERM.
       */
      readonly orSignal?: string
      /** Processes that the command has left in the background. They were killed. */
      readonly background?: readonly number[]
    }
  | { readonly code: 'killed'; readonly signal: string }
  /** The service got SIGKILL, because it still ran `timeoutMs` after its stop signal. */
  | { readonly code: 'stop-timeout'; readonly timeoutMs: number }
  /**
   * The kernel killed a container for want of memory. With `bytes`, which is the instance's size, the agent killed the
   * instance, because the host was nearly out of memory.
   */
  | { readonly code: 'out-of-memory'; readonly bytes?: number }
  /** The service could not be started. `words` is the error message. */
  | { readonly code: 'not-started'; readonly words: string }
  /** The service runs, but the last readiness probe failed. */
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
   * The service waits until `holder`, which will be replaced or removed, releases the port.
   */
  | { readonly code: 'port-taken'; readonly port: number; readonly holder: string }
  /** The service waits until `holder`, which it replaces on a volume, has ended. */
  | { readonly code: 'volume-taken'; readonly holder: string }

/** Advice for a service that does not become ready. The code says which setting to change. */
export interface ReadyAdvice {
  readonly code: `ready-${'other-host' | 'other-path' | 'other-request' | 'other-port' | 'other-address' | 'no-http' | 'server-error' | 'more-time'}`
  /** The `Host` header of the check. */
  readonly host?: string
}

/**
 * The reason why a passed readiness check proves little: it got only a redirect, or only an HTTP/2
 * response.
 */
export type CheckLimit =
  | { readonly code: 'ready-redirect'; readonly location: string }
  | { readonly code: 'ready-http2'; readonly pool?: string | undefined }

/** The result of a command that runs once: `pre_deploy`, or a scheduled service. Only `run-done` is a success. */
export type RunEnd =
  | { readonly code: 'run-done' | 'run-stopped' }
  | { readonly code: 'run-timeout'; readonly timeoutMs: number; readonly setting: string }
  | ServiceReason
