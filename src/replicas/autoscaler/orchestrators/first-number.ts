/** The time that a restarted balancer needs to join the members that it already knows. */
const QUIET_MS = 3_000
/** The time in which the servers find a new balancer. Each server tries at least every 30 s. */
const SEARCH_MS = 35_000

/**
 * Finds out how many replicas a pool has when its balancer starts. The orchestrator is not called until
 * that number is known. An earlier call would ask for only `min` replicas, and so remove the servers
 * that the balancer has not seen yet. Pure.
 */
export class FirstNumber {
  readonly #endMsMax: number
  #number: number
  #endMs: number

  /**
   * @param saved the desired replicas when the last agent ended.
   * @param startMs the start of this agent
   */
  constructor(saved: number | undefined, startMs: number, nowMs: number) {
    this.#number = saved ?? 0
    this.#endMs = Math.max(nowMs + QUIET_MS, saved === undefined ? startMs + SEARCH_MS : 0)
    this.#endMsMax = nowMs + SEARCH_MS
  }

  /** The highest replica count that was found so far. */
  get number(): number {
    return this.#number
  }

  isFound(nowMs: number): boolean {
    return nowMs >= Math.min(this.#endMs, this.#endMsMax)
  }

  /**
   * Sets the replica count that the orchestrator has reported. This shortens the wait: the balancer no
   * longer needs to find the servers, only the other balancers.
   */
  take(replicas: number, nowMs: number): void {
    this.#number = replicas
    this.#endMs = Math.min(this.#endMs, nowMs + QUIET_MS)
  }

  observe(servers: number, nowMs: number): void {
    if (servers <= this.#number) return
    this.#number = servers
    this.#endMs = Math.max(this.#endMs, nowMs + QUIET_MS)
  }
}
