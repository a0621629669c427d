import type { OrchestratorCaller } from '../../../cluster/tags/index.ts'
import type { ScalingAlert } from '../sentences.ts'
import { CallSchedule } from './call-schedule.ts'

/** A balancer's view of one pool at one moment. */
export interface PoolView {
  /** How many replicas should run. */
  readonly desired: number
  /** The number of servers that the pool has now, including drained servers. */
  readonly servers: number
  /** The other alive balancers that can call the pool's orchestrator. */
  readonly others: readonly OrchestratorCaller[]
  /**
   * The workload in Swarm, Nomad or Kubernetes, with its current replica count. Undefined if the pool
   * has `scale.command`. While `isHeld` is true, no call may be made.
   */
  readonly orchestrator?:
    | { readonly name: string; readonly replicas: number; readonly isHeld: boolean }
    | undefined
}

/** After this many failed calls in a row, it is the turn of another balancer. */
const FAILURES_PER_RANK = 2
/**
 * The wait before the first call of a balancer that takes over. In this time the other balancers learn
 * of the new caller, and the new caller learns of their last call.
 */
const TAKEOVER_MS = 1_000
/** The time after which missing servers raise an alert. Machines can take this long to start. */
const MISSING_MS_MAX = 300_000
/**
 * The time after which the alert about a failed call expires. Without an expiry it could stay for ever,
 * because a balancer that no longer calls cannot see that its command works again.
 */
const OLD_FAILURE_MS = 3_600_000

/** Decides whether this balancer calls the orchestrator of a pool now. Pure. */
export class PoolCalls {
  readonly #pool: string
  readonly #self: string
  #schedule = new CallSchedule()
  #view: PoolView = { desired: 0, servers: 0, others: [] }
  #failures = 0
  #lastFailure:
    | { readonly replicas: number; readonly problem: string; readonly atMs: number }
    | undefined
  #isCalling = false
  #callerSinceMs: number | undefined
  #missingSinceMs: number | undefined

  constructor(pool: string, self: string) {
    this.#pool = pool
    this.#self = self
  }

  /** The state that this balancer announces to the other callers. */
  get own(): OrchestratorCaller {
    const rank = Math.floor(this.#failures / FAILURES_PER_RANK)
    // A single balancer need not gossip each call.
    return { name: this.#self, rank, isCalling: this.#isCalling && this.#view.others.length > 0 }
  }

  /** True if it is this balancer's turn to call. */
  get isCaller(): boolean {
    return this.#caller().name === this.#self
  }

  /** The desired replicas at the last decision. */
  get desired(): number {
    return this.#view.desired
  }

  /**
   * Decides whether to call the orchestrator with `view.desired` now.
   * @returns true if the call must begin. Report its result with `ended`
   */
  decide(view: PoolView, nowMs: number): boolean {
    this.#view = view
    this.#schedule.observe(view.desired, view.servers, nowMs)
    const isMissing = view.servers < (view.orchestrator?.replicas ?? view.desired)
    this.#missingSinceMs = isMissing ? (this.#missingSinceMs ?? nowMs) : undefined
    if (this.#isCalling) return false
    const caller = this.#caller()
    if (caller.name !== this.#self || view.others.some(({ isCalling }) => isCalling)) {
      // Old failures must not keep this balancer from its turn when the other one begins to fail.
      if (caller.rank === 0) this.#failures = Math.min(this.#failures, FAILURES_PER_RANK)
      this.#callerSinceMs = undefined
      this.#schedule.forgetSuccess()
      return false
    }
    this.#callerSinceMs ??= nowMs
    if (nowMs - this.#callerSinceMs < TAKEOVER_MS) return false
    if (view.orchestrator !== undefined) {
      // An orchestrator replaces lost replicas itself. Only its number counts.
      if (view.orchestrator.replicas === view.desired) this.#lastFailure = undefined
      if (view.orchestrator.isHeld || view.orchestrator.replicas === view.desired) return false
      this.#schedule.forgetSuccess()
    }
    if (!this.#schedule.isDue(nowMs)) return false
    this.#schedule.began()
    this.#isCalling = true
    return true
  }

  /** Records the result of a call. @param problem undefined if the call has succeeded */
  ended(replicas: number, problem: string | undefined, nowMs: number): void {
    this.#isCalling = false
    this.#schedule.ended(replicas, problem === undefined, nowMs)
    this.#failures = problem === undefined ? 0 : this.#failures + 1
    this.#lastFailure = problem === undefined ? undefined : { replicas, problem, atMs: nowMs }
  }

  /**
   * Forgets the earlier calls after the operator has changed the command, so that the new command is
   * called at once.
   */
  reset(): void {
    this.#failures = 0
    this.#lastFailure = undefined
    this.#callerSinceMs = undefined
    this.#schedule = new CallSchedule()
  }

  alert(nowMs: number): ScalingAlert | undefined {
    const pool = this.#pool
    const about = { pool, caller: this.#caller().name }
    const { desired, servers, orchestrator } = this.#view
    if (this.#lastFailure !== undefined && nowMs - this.#lastFailure.atMs < OLD_FAILURE_MS) {
      const { replicas, problem } = this.#lastFailure
      if (orchestrator !== undefined) return { code: 'scale-orchestrator-fails', pool, problem }
      return { code: 'scale-command-failed', ...about, replicas, problem }
    }
    const forMs = nowMs - (this.#missingSinceMs ?? nowMs)
    if (forMs < MISSING_MS_MAX) return undefined
    if (orchestrator === undefined)
      return { code: 'scale-servers-missing', ...about, replicas: desired, servers, forMs }
    const { name: workload, replicas } = orchestrator
    return {
      code: 'scale-orchestrator-missing',
      pool,
      workload,
      replicas,
      wanted: desired,
      servers,
      forMs,
    }
  }

  #caller(): OrchestratorCaller {
    const isBefore = (a: OrchestratorCaller, b: OrchestratorCaller) =>
      a.rank === b.rank ? a.name < b.name : a.rank < b.rank
    return this.#view.others.reduce(
      (first, other) => (isBefore(other, first) ? other : first),
      this.own,
    )
  }
}
