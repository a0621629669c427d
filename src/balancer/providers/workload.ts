/**
 * An orchestrator's object that has replicas: a Swarm service, a Nomad group or a Kubernetes deployment.
 */
export interface Workload {
  /** @throws an error whose message is a part of a sentence for the operator */
  observe(signal: AbortSignal): Promise<WorkloadState>
  /**
   * Sets the replica count. Does not wait for the replicas to start or stop.
   * @throws an error whose message fits into a sentence for the operator
   */
  scaleTo(replicas: number, signal: AbortSignal): Promise<void>
}

export interface WorkloadState {
  /** The workload's name in messages, such as `deployment prod/api`. */
  readonly name: string
  /** The replica count that the orchestrator wants now. */
  readonly replicas: number
  /**
   * The name of another autoscaler that controls the replica count, such as
   * `HorizontalPodAutoscaler api`. If there is one, Muster does not scale.
   */
  readonly autoscaler?: string | undefined
  /**
   * Describes a rollout in progress, such as `a rolling update`. Muster does not scale until it ends.
   */
  readonly deployment?: string | undefined
}
