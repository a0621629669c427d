/** The time in which a balancer that has run before joins the members that it knows. */
const QUIET_MS = 3_000
/** The time in which the servers find a new balancer. Each server tries at least every 30 s. */
const SEARCH_MS = 35_000

/**
 * Finds out how many replicas a pool has when its balancer starts. No call is made before that, because a call
 * with `min` would remove the servers that the balancer has not seen yet. Pure.
 */
export class FirstNumber {
  readonly #endMsMax: number
  #number: number
  #endMs: number

  /** @param saved the desired replicas when the last agent ended. @param startMs the start of this agent */
  constructor(saved: number | undefined, startMs: number, nowMs: number) {
    this.#number = saved ?? 0
    this.#endMs = Math.max(nowMs + QUIET_MS, saved === undefined ? startMs + SEARCH_MS : 0)
    this.#endMsMax = nowMs + SEARCH_MS
  }

  /** The highest number so far. */
  get number(): number {
    return this.#number
  }

  isFound(nowMs: number): boolean {
    return nowMs >= Math.min(this.#endMs, this.#endMsMax)
  }

  /** Takes the number of replicas that an orchestrator has told. Only the other balancers may still be unknown then. */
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
