/**
 * An orchestrator's object that has replicas: a Swarm service, a Nomad group or a Kubernetes deployment.
 */
export interface Workload {
  /**
   * Reads the workload's current state from the orchestrator.
   * @throws an error whose message can be embedded in a sentence for the operator
   */
  observe(signal: AbortSignal): Promise<WorkloadState>
  /**
   * Sets the replica count. It doesn't wait for replicas to start or stop.
   * @throws an error whose message can be embedded in a sentence for the operator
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
   * A description of the rollout in progress, such as `a rolling update`. Muster doesn't scale the
   * workload until the rollout finishes.
   */
  readonly deployment?: string | undefined
}
