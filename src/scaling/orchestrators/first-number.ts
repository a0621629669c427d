/** Servers that find a balancer come together, within this time. */
const QUIET_MS = 3_000
/** A member that has lost its balancer looks for it every 30 s. */
const SEARCH_MS_MAX = 35_000

/**
 * Finds out how many replicas a pool has when its balancer starts. No call is made before that, because a call
 * with `min` would remove the servers that the balancer has not seen yet. Pure.
 */
export class FirstNumber {
  readonly #endMsMax: number
  #number: number
  /** Undefined while the balancer has no sign of the pool's past, and is alone. */
  #endMs: number | undefined

  /** @param saved the number in force when the last agent ended */
  constructor(saved: number | undefined, nowMs: number) {
    this.#number = saved ?? 0
    this.#endMsMax = nowMs + SEARCH_MS_MAX
    this.#endMs = saved === undefined ? undefined : nowMs + QUIET_MS
  }

  /** The highest number so far. */
  get number(): number {
    return this.#number
  }

  isFound(nowMs: number): boolean {
    return nowMs >= Math.min(this.#endMs ?? Infinity, this.#endMsMax)
  }

  observe(servers: number, hasJoined: boolean, nowMs: number): void {
    if (servers > this.#number || (hasJoined && this.#endMs === undefined))
      this.#endMs = nowMs + QUIET_MS
    this.#number = Math.max(this.#number, servers)
  }
}
