/** The highest numbers of replicas that were needed lately. */
export class Peaks {
  /** The peaks, oldest first. Each has more replicas than all later ones, so no number appears twice. */
  #peaks: readonly { readonly replicas: number; readonly atMs: number }[] = []
  #nowMs = 0

  add(replicas: number): void {
    this.#peaks = [
      ...this.#peaks.filter(peak => peak.replicas > replicas),
      { replicas, atMs: this.#nowMs },
    ]
  }

  /** Lets one second pass, and forgets the peaks that are older than `keptMs`. */
  age(keptMs: number): void {
    this.#nowMs += 1_000
    this.#peaks = this.#peaks.filter(({ atMs }) => this.#nowMs - atMs <= keptMs)
  }

  highest(): number {
    return this.#peaks[0]?.replicas ?? 0
  }

  /** Returns how long ago the traffic last needed at least this many replicas. */
  ageMsOf(replicas: number): number {
    return this.#nowMs - (this.#peaks.findLast(peak => peak.replicas >= replicas)?.atMs ?? this.#nowMs)
  }
}
