/** An external system that runs the replicas of one pool. They join the pool like any other server. */
export interface Orchestrator {
  /**
   * Sets the total number of replicas, so repeating a call is harmless. It may return before the
   * replicas are serving, and must return promptly once `signal` aborts.
   * @throws an error whose message briefly tells the operator what went wrong
   */
  scaleTo(replicas: number, signal: AbortSignal): Promise<void>
}
