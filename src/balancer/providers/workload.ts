/** The thing in an orchestrator that has replicas: a service of Swarm, a group of Nomad, a deployment of Kubernetes. */
export interface Workload {
  /** @throws an error whose message is a part of a sentence for the operator */
  observe(signal: AbortSignal): Promise<WorkloadState>
  /** Sets the number, and does not wait for the replicas. @throws an error whose message is a part of a sentence for the operator */
  scaleTo(replicas: number, signal: AbortSignal): Promise<void>
}

export interface WorkloadState {
  /** Names it in a sentence, such as `deployment prod/api`. */
  readonly name: string
  /** The number that the orchestrator wants now. */
  readonly replicas: number
  /** Names somebody else who sets the number, such as `HorizontalPodAutoscaler api`. Then Muster sets none. */
  readonly autoscaler?: string | undefined
  /** Names a change of version that is not over, such as `a rolling update`. Then Muster waits. */
  readonly deployment?: string | undefined
}
