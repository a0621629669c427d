/** How to run HAProxy. The fields are those of a service in the supervisor. */
export interface HaproxySpec {
  readonly name: 'haproxy'
  readonly command: readonly string[]
  /** SIGTERM ends HAProxy at once. SIGUSR1 ends it after the last connection. */
  readonly stopSignal: 'SIGTERM' | 'SIGUSR1'
  readonly stopTimeoutMs: number
}

interface HaproxyProcessStatus {
  readonly state: 'starting' | 'ready' | 'stopping' | 'stopped' | 'backoff' | 'quarantined' | 'exited'
  readonly pid?: number | undefined
  readonly reason?: string | undefined
}

/**
 * HAProxy as a service of the supervisor. The supervisor restarts HAProxy when it dies, never
 * runs two of them, and adopts the HAProxy of a former agent.
 */
export interface HaproxyProcess {
  /**
   * Starts HAProxy if it does not run. Resolves before HAProxy is ready.
   * @param runningPid a running master, which is adopted even if another process started it
   */
  start(spec: HaproxySpec, runningPid?: number): Promise<void>
  status(): HaproxyProcessStatus
  /** Stops HAProxy by the signal in its spec. Resolves when HAProxy has ended. */
  stop(): Promise<void>
  /** Calls `listener` when `status()` changes. @returns a function that removes the listener */
  onChange?(listener: () => void): () => void
}
