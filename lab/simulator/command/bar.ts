import { printMessage } from '../../../src/cli/output/output.ts'

const CELLS = 30
/**
 * Without a terminal, progress is printed at most this many times, with at least this time in
 * between.
 */
const LINES = 10
const LINE_MS = 5000

/**
 * Shows the progress of several clusters on standard error: a bar on a terminal, elsewhere a new
 * line now and then.
 */
export class Bar {
  readonly #jobs: number
  /** The progress of each running job, 0 to 1. */
  readonly #shares = new Map<unknown, number>()
  #through = 0
  #lines = 0
  #toldAtMs = 0
  #shown = ''

  constructor(jobs: number) {
    this.#jobs = jobs
  }

  step(job: unknown, share: number): void {
    this.#shares.set(job, share)
  }

  done(job: unknown): void {
    this.#shares.delete(job)
    this.#through++
  }

  /** The progress of all jobs together, 0 to 1. */
  get share(): number {
    const running = [...this.#shares.values()].reduce((sum, share) => sum + share, 0)
    return this.#jobs === 0 ? 1 : Math.min(1, (this.#through + running) / this.#jobs)
  }

  text(elapsedMs: number): string {
    const { share } = this
    const filled = Math.floor(share * CELLS)
    const left =
      share > 0.02 && share < 1 ? `, about ${seconds((elapsedMs / share) * (1 - share))} left` : ''
    const cells = '█'.repeat(filled) + '░'.repeat(CELLS - filled)
    return `${cells} ${Math.floor(share * 100)} %, ${this.#through} of ${this.#jobs} rings, ${seconds(elapsedMs)}${left}`
  }

  show(elapsedMs: number): void {
    const line = this.text(elapsedMs).slice(0, (process.stderr.columns ?? 80) - 1)
    if (process.stderr.isTTY && line !== this.#shown) process.stderr.write(`\r\u001b[K${line}`)
    this.#shown = line
    const isEarly = this.share * LINES < this.#lines + 1 || elapsedMs - this.#toldAtMs < LINE_MS
    if (process.stderr.isTTY || isEarly) return
    this.#toldAtMs = elapsedMs
    this.#lines = Math.floor(this.share * LINES)
    printMessage(
      `${Math.floor(this.share * 100)} %, ${this.#through} of ${this.#jobs} rings, ${seconds(elapsedMs)}`,
    )
  }

  /** Removes the bar, so that other text can be printed. */
  clear(): void {
    if (process.stderr.isTTY) process.stderr.write('\r\u001b[K')
  }
}

function seconds(ms: number): string {
  return ms < 120_000 ? `${Math.round(ms / 1000)} s` : `${Math.round(ms / 60_000)} min`
}
