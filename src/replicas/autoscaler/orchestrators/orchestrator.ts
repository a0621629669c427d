/** An external system that runs the replicas of one pool. Its servers come into the pool as any others do. */
export interface Orchestrator {
  /**
   * Asks for this number of replicas in all, so a second call with the same number does no harm.
   * Need not wait until the replicas serve. Ends soon after `signal` aborts.
   * @throws an error whose message says what went wrong, in a few words for the operator
   */
  scaleTo(replicas: number, signal: AbortSignal): Promise<void>
}
