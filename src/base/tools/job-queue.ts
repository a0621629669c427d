/** Runs a limited number of jobs at a time, in the order of the calls. */
export class JobQueue {
  readonly #jobsMax: number
  readonly #waiting: (() => void)[] = []
  #running = 0

  constructor(jobsMax = 1) {
    this.#jobsMax = jobsMax
  }

  /** Runs `job` when its turn comes, even if earlier jobs have failed. */
  async run<T>(job: () => Promise<T>): Promise<T> {
    if (this.#running < this.#jobsMax) this.#running++
    else await new Promise<void>(start => this.#waiting.push(start))
    try {
      return await job()
    } finally {
      const startNext = this.#waiting.shift()
      if (startNext === undefined) this.#running--
      else startNext()
    }
  }
}
