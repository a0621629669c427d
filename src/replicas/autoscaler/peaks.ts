/** Tracks the highest replica counts that were needed recently. */
export class Peaks {
  /**
   * The peaks, oldest first. Each peak has more replicas than all later peaks, so no count appears
   * twice.
   */
  #peaks: readonly { readonly replicas: number; readonly atMs: number }[] = []
  #nowMs = 0

  add(replicas: number): void {
    this.#peaks = [
      ...this.#peaks.filter(peak => peak.replicas > replicas),
      { replicas, atMs: this.#nowMs },
    ]
  }

  /** Advances the time by one second, and drops the peaks that are older than `keptMs`. */
  advanceOneSecond(keptMs: number): void {
    this.#nowMs += 1_000
    this.#peaks = this.#peaks.filter(({ atMs }) => this.#nowMs - atMs <= keptMs)
  }

  highest(): number {
    return this.#peaks[0]?.replicas ?? 0
  }

  /** Returns how long ago the traffic last needed at least this many replicas. */
  timeSinceNeededMs(replicas: number): number {
    return this.#nowMs - (this.#peaks.findLast(peak => peak.replicas >= replicas)?.atMs ?? this.#nowMs)
  }
}
