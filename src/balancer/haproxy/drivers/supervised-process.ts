/** Describes how to run HAProxy, with the same fields as a service of the supervisor. */
export interface HaproxySpec {
  readonly name: 'haproxy'
  readonly command: readonly string[]
  /** SIGTERM stops HAProxy immediately, while SIGUSR1 lets it exit once its last connection closes. */
  readonly stopSignal: 'SIGTERM' | 'SIGUSR1'
  readonly stopTimeoutMs: number
}

interface HaproxyProcessStatus {
  readonly state: 'starting' | 'ready' | 'stopping' | 'stopped' | 'backoff' | 'quarantined' | 'exited'
  readonly pid?: number | undefined
  readonly reason?: string | undefined
}

/**
 * HAProxy as a supervised service. The supervisor restarts HAProxy if it dies, never runs two copies,
 * and adopts the process that the previous agent started.
 */
export interface HaproxyProcess {
  /**
   * Starts HAProxy unless it is already running. Doesn't wait for HAProxy to be ready.
   * @param runningPid the PID of a running master, which is adopted even if another process started it
   */
  start(spec: HaproxySpec, runningPid?: number): Promise<void>
  status(): HaproxyProcessStatus
  /** Stops HAProxy with the signal from its spec, and resolves once it has exited. */
  stop(): Promise<void>
  /**
   * Calls `listener` whenever `status()` changes.
   * @returns a function that removes the listener
   */
  onChange?(listener: () => void): () => void
}
