import { type Clock, messageOf } from '../../../base/tools/index.ts'
import type { Workload, WorkloadState } from '../../../balancer/providers/index.ts'
import type { ScalingAlert } from '../sentences.ts'
import type { Orchestrator } from './orchestrator.ts'

const READ_INTERVAL_MS = 2_000
/**
 * The number of consecutive failed reads that are tolerated without an alert. A single read can fail,
 * for example while the orchestrator elects a leader.
 */
const TOLERATED_FAILURES = 1
/**
 * If someone else changes the replica count within this time after Muster set it, that counts as
 * reverting Muster's change. Argo CD and Flux revert changes this quickly, whereas a later change comes
 * from a deploy or an operator.
 */
const REVERT_MS = 180_000
const REVERTS_MAX = 3
const COOLDOWN_MS = 600_000

/**
 * Sets the replica count of one pool in Swarm, Nomad or Kubernetes. It pauses while another autoscaler
 * controls the count, while a deployment is in progress, and after three consecutive calls were
 * reverted.
 */
export class WorkloadOrchestrator implements Orchestrator {
  readonly workload: Workload
  readonly #pool: string
  readonly #clock: Clock
  readonly #abort = new AbortController()
  #state: WorkloadState | undefined
  #failures = 0
  #problem = ''
  /** When to read the workload's state next. Infinite while a read is in progress. */
  #nextReadAtMs = 0
  /**
   * The number of completed `scaleTo` calls. If this number changes while the workload's state is being
   * read, the result is discarded, because it may contain the old replica count.
   */
  #calls = 0
  #lastSet: { readonly replicas: number; readonly atMs: number; readonly wasRaise: boolean } | undefined
  #reverts = 0
  #cooldownUntilMs = 0

  constructor(workload: Workload, pool: string, clock: Clock) {
    this.workload = workload
    this.#pool = pool
    this.#clock = clock
  }

  /** The workload's state at the last read. Undefined while the orchestrator isn't responding. */
  get state(): WorkloadState | undefined {
    return this.#state
  }

  /**
   * True while Muster doesn't set the replica count. That is the case while another autoscaler controls
   * the count, during a deployment, and for `COOLDOWN_MS` after someone else has repeatedly reverted
   * Muster's changes.
   */
  get isHeld(): boolean {
    const { autoscaler, deployment } = this.#state ?? {}
    return (autoscaler ?? deployment) !== undefined || this.#clock.nowMs() < this.#cooldownUntilMs
  }

  /** Reads the workload's state in the background, if a read is due. */
  refreshIfDue(): void {
    if (this.#clock.nowMs() < this.#nextReadAtMs) return
    this.#nextReadAtMs = Number.POSITIVE_INFINITY
    void this.#refreshState().finally(() => {
      this.#nextReadAtMs = this.#clock.nowMs() + READ_INTERVAL_MS
    })
  }

  async scaleTo(replicas: number, signal: AbortSignal): Promise<void> {
    // Read the state again, because a deployment may have started since the last read.
    const state = await this.workload.observe(signal)
    this.#recordState(state)
    if (this.isHeld) return
    if (this.#lastSet !== undefined) this.#reverts = 0 // the previous call wasn't reverted
    if (state.replicas !== replicas) await this.workload.scaleTo(replicas, signal)
    // Check that the count was applied, because Nomad rejects it if a deployment has just started.
    this.#state = await this.workload.observe(signal).catch(() => ({ ...state, replicas }))
    this.#calls++
    if (this.#state.replicas !== replicas) return
    this.#lastSet = { replicas, atMs: this.#clock.nowMs(), wasRaise: replicas > state.replicas }
  }

  /**
   * Call this when another load balancer takes over the calls to the orchestrator. Otherwise, a replica
   * count that it sets would look as if someone had reverted the count that this load balancer set.
   */
  forgetLastSetCount(): void {
    this.#lastSet = undefined
  }

  /**
   * Returns an alert if the orchestrator is failing, or if scaling is suspended.
   * @param wanted the desired number of replicas
   */
  alert(wanted: number): ScalingAlert | undefined {
    const pool = this.#pool
    if (this.#failures > TOLERATED_FAILURES)
      return { code: 'scale-orchestrator-fails', pool, problem: this.#problem }
    if (this.#state === undefined || !this.isHeld) return undefined
    const { name: workload, replicas, autoscaler, deployment } = this.#state
    const about = { pool, workload, replicas, wanted }
    if (autoscaler !== undefined) return { code: 'scale-orchestrator-taken', ...about, by: autoscaler }
    if (deployment === undefined) return { code: 'scale-orchestrator-undone', ...about }
    return wanted === replicas
      ? undefined
      : { code: 'scale-orchestrator-waits', ...about, by: deployment }
  }

  stop(): void {
    this.#abort.abort()
  }

  async #refreshState(): Promise<void> {
    const calls = this.#calls
    try {
      const state = await this.workload.observe(this.#abort.signal)
      if (calls === this.#calls) this.#recordState(state)
    } catch (failure) {
      this.#problem = messageOf(failure)
      if (++this.#failures > TOLERATED_FAILURES) this.#state = undefined
    }
  }

  #recordState(state: WorkloadState): void {
    this.#state = state
    this.#failures = 0
    if (this.#lastSet === undefined) return
    const nowMs = this.#clock.nowMs()
    if (nowMs - this.#lastSet.atMs > REVERT_MS || state.deployment !== undefined) this.#reverts = 0
    else if (state.replicas === this.#lastSet.replicas) return
    else if (state.replicas > this.#lastSet.replicas && this.#lastSet.wasRaise) this.#reverts = 0
    else if (++this.#reverts >= REVERTS_MAX) this.#cooldownUntilMs = nowMs + COOLDOWN_MS
    this.#lastSet = undefined
  }
}
