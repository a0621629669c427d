/** The time that a restarted load balancer needs to rejoin the members that it already knows. */
const REJOIN_MS = 3_000
/**
 * The time that servers need to discover a new load balancer. Each server tries at least every 30 s.
 */
const DISCOVERY_MS = 35_000

/**
 * Determines how many replicas a pool already has when its load balancer starts. The orchestrator isn't
 * called until that number is known. An earlier call would only ask for `min` replicas, so the
 * orchestrator would remove running servers that the load balancer hasn't discovered yet. This class
 * does no I/O.
 */
export class InitialReplicaCount {
  readonly #endMsMax: number
  #number: number
  #endMs: number

  /**
   * @param saved the desired number of replicas when the previous agent exited
   * @param startMs when this agent started
   */
  constructor(saved: number | undefined, startMs: number, nowMs: number) {
    this.#number = saved ?? 0
    this.#endMs = Math.max(nowMs + REJOIN_MS, saved === undefined ? startMs + DISCOVERY_MS : 0)
    this.#endMsMax = nowMs + DISCOVERY_MS
  }

  /** The highest replica count observed so far. */
  get number(): number {
    return this.#number
  }

  isKnown(nowMs: number): boolean {
    return nowMs >= Math.min(this.#endMs, this.#endMsMax)
  }

  /**
   * Sets the replica count that the orchestrator reported. This shortens the wait, because the load
   * balancer then only needs to discover the other load balancers, and not the servers.
   */
  setFromOrchestrator(replicas: number, nowMs: number): void {
    this.#number = replicas
    this.#endMs = Math.min(this.#endMs, nowMs + REJOIN_MS)
  }

  observe(servers: number, nowMs: number): void {
    if (servers <= this.#number) return
    this.#number = servers
    this.#endMs = Math.max(this.#endMs, nowMs + REJOIN_MS)
  }
}
