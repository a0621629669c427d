/** The runner's interface for a benchmark: a directory, and ways to report progress and results. */
export interface Bench {
  /** An existing directory that only this benchmark uses. It is removed after the run. */
  readonly directory: string
  /** How long the `memory` benchmark sends traffic. */
  readonly minutes: number
  /** Reports Muster's cost divided by the cost of a baseline, for `--check` and `--record`. */
  ratio(name: string, value: number): void
  /** Prints a progress message. */
  note(text: string): void
  /** Prints the result of each repetition, if `--each` was given. */
  each(name: string, values: unknown): void
}

/**
 * A benchmark, which takes its measurements and prints them as a table. It can use any loopback address
 * and port, because the run has its own network namespace.
 */
export type Table = (bench: Bench) => Promise<void>
