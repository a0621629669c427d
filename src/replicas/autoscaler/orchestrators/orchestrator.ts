/** An external system that runs the replicas of one pool. They join the pool like any other server. */
export interface Orchestrator {
  /**
   * Sets the total number of replicas, so a second call with the same number does no harm. It may return
   * before the replicas serve. It must return soon after `signal` aborts.
   * @throws an error whose message says what went wrong, in a few words for the operator
   */
  scaleTo(replicas: number, signal: AbortSignal): Promise<void>
}
