import type { OrchestratorCaller } from '../../../cluster/tags/index.ts'
import type { ScalingAlert } from '../sentences.ts'
import { CallSchedule } from './call-schedule.ts'

/** A load balancer's view of one pool at one moment. */
export interface PoolView {
  /** How many replicas should run. */
  readonly desired: number
  /** The number of servers that the pool has now, including drained servers. */
  readonly servers: number
  /** The other live load balancers that can call the pool's orchestrator. */
  readonly others: readonly OrchestratorCaller[]
  /**
   * The workload in Swarm, Nomad or Kubernetes, with its current replica count. Undefined if the pool
   * has `scale.command`. While `isHeld` is true, Muster doesn't ask the orchestrator to change the
   * count.
   */
  readonly orchestrator?:
    | { readonly name: string; readonly replicas: number; readonly isHeld: boolean }
    | undefined
}

/**
 * After this many consecutive failed calls, another load balancer gets its turn to call the
 * orchestrator.
 */
const FAILURES_PER_RANK = 2
/**
 * How long a load balancer waits after taking over the orchestrator calls before it makes its first
 * call. In that time, the other load balancers learn that it has taken over, and it learns about their
 * last call.
 */
const TAKEOVER_MS = 1_000
/** How long servers can be missing before an alert is raised. Machines can take this long to start. */
const MISSING_MS_MAX = 300_000
/**
 * How long the alert about a failed orchestrator call stays active. The alert has to expire, because if
 * another load balancer takes over the calls, this one never makes a successful call that clears it.
 */
const FAILURE_ALERT_MS = 3_600_000

/** Decides whether this load balancer should call a pool's orchestrator now. Does no I/O. */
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

  /** The state that this load balancer announces to the others that can also call the orchestrator. */
  get announcedState(): OrchestratorCaller {
    const rank = Math.floor(this.#failures / FAILURES_PER_RANK)
    // Only announce a call in progress if there are other load balancers, to avoid needless gossip.
    return { name: this.#self, rank, isCalling: this.#isCalling && this.#view.others.length > 0 }
  }

  /** True if it is this load balancer's turn to call the orchestrator. */
  get isCaller(): boolean {
    return this.#chooseCaller().name === this.#self
  }

  /** The desired number of replicas at the time of the last decision. */
  get desired(): number {
    return this.#view.desired
  }

  /**
   * Decides whether to call the orchestrator with `view.desired` now.
   * @returns true if the call must be made now. Report its result with `recordCallResult`.
   */
  decideWhetherToCall(view: PoolView, nowMs: number): boolean {
    this.#view = view
    this.#schedule.observe(view.desired, view.servers, nowMs)
    const isMissing = view.servers < (view.orchestrator?.replicas ?? view.desired)
    this.#missingSinceMs = isMissing ? (this.#missingSinceMs ?? nowMs) : undefined
    if (this.#isCalling) return false
    const caller = this.#chooseCaller()
    if (caller.name !== this.#self || view.others.some(({ isCalling }) => isCalling)) {
      // Another load balancer is calling the orchestrator. The load balancer with the fewest failed
      // calls gets that job, so cap this one's failure count while the other's calls work (rank 0).
      // Otherwise old failures could keep this one from taking over when the other starts to fail.
      if (caller.rank === 0) this.#failures = Math.min(this.#failures, FAILURES_PER_RANK)
      this.#callerSinceMs = undefined
      this.#schedule.forgetSuccess()
      return false
    }
    this.#callerSinceMs ??= nowMs
    if (nowMs - this.#callerSinceMs < TAKEOVER_MS) return false
    if (view.orchestrator !== undefined) {
      // An orchestrator replaces lost replicas by itself, so compare only its replica count, and ignore
      // missing servers.
      if (view.orchestrator.replicas === view.desired) this.#lastFailure = undefined
      if (view.orchestrator.isHeld || view.orchestrator.replicas === view.desired) return false
      this.#schedule.forgetSuccess()
    }
    if (!this.#schedule.isDue(nowMs)) return false
    this.#schedule.recordCallStart()
    this.#isCalling = true
    return true
  }

  /**
   * Records the result of a call.
   * @param problem the error message, or undefined if the call succeeded
   */
  recordCallResult(replicas: number, problem: string | undefined, nowMs: number): void {
    this.#isCalling = false
    this.#schedule.recordCallEnd(replicas, problem === undefined, nowMs)
    this.#failures = problem === undefined ? 0 : this.#failures + 1
    this.#lastFailure = problem === undefined ? undefined : { replicas, problem, atMs: nowMs }
  }

  /**
   * Forgets all earlier calls, so that a command that the operator has just changed is called without
   * any backoff.
   */
  reset(): void {
    this.#failures = 0
    this.#lastFailure = undefined
    this.#callerSinceMs = undefined
    this.#schedule = new CallSchedule()
  }

  alert(nowMs: number): ScalingAlert | undefined {
    const pool = this.#pool
    const about = { pool, caller: this.#chooseCaller().name }
    const { desired, servers, orchestrator } = this.#view
    if (this.#lastFailure !== undefined && nowMs - this.#lastFailure.atMs < FAILURE_ALERT_MS) {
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

  #chooseCaller(): OrchestratorCaller {
    const isBefore = (a: OrchestratorCaller, b: OrchestratorCaller) =>
      a.rank === b.rank ? a.name < b.name : a.rank < b.rank
    return this.#view.others.reduce(
      (first, other) => (isBefore(other, first) ? other : first),
      this.announcedState,
    )
  }
}
