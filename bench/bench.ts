/** A table's own directory, and its ways to report progress. */
export interface Bench {
  /** Exists, is the table's own, and is removed afterwards. */
  readonly directory: string
  /** The length of the load in the table `memory`. */
  readonly minutes: number
  /** Reports a cost of Muster, divided by that of a peer, for `--check` and `--record`. */
  ratio(name: string, value: number): void
  /** Says what is being done now. */
  note(text: string): void
  /** Shows each repetition, if that was asked for. */
  each(name: string, values: unknown): void
}

/** Measures, and prints its rows. Loopback addresses and ports are all free, and end with the run. */
export type Table = (bench: Bench) => Promise<void>
