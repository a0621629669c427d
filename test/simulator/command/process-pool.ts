import { type ChildProcess, fork } from 'node:child_process'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import type { Job, Results } from './jobs.ts'

/**
 * Most objects of a cluster live long. With a larger young generation, V8 copies fewer of them
 * twice, which saves a tenth of the time. A cluster of thousands of members also needs a larger
 * heap than the default.
 */
const HEAP_OPTIONS = ['--max-semi-space-size=128', '--max-old-space-size=16384']
const EXEC_ARGV = ['--import', createRequire(import.meta.url).resolve('tsx'), ...HEAP_OPTIONS]

/**
 * Called when a job has ended, in any order. If its process failed, `result` is undefined, and
 * `why` says why.
 */
export type OnDone<J extends Job> = (
  job: J,
  result: Results[J['kind']] | undefined,
  why: string,
) => void

/** Runs clusters in several processes. Each process runs one cluster at a time. */
export class ProcessPool<J extends Job> {
  readonly #children = new Set<ChildProcess>()
  readonly #jobs: J[]
  readonly #onDone: OnDone<J>

  constructor(jobs: readonly J[], onDone: OnDone<J>) {
    this.#jobs = [...jobs]
    this.#onDone = onDone
  }

  /** Resolves when all jobs have ended. */
  async run(processes: number): Promise<void> {
    await Promise.all(
      Array.from({ length: Math.min(processes, this.#jobs.length) }, () => this.#work()),
    )
  }

  /** Ends all processes at once. Unfinished clusters have no result. */
  kill(): void {
    this.#jobs.length = 0
    for (const child of this.#children) child.kill('SIGKILL')
  }

  /** Runs one process for all remaining jobs. Starts another one only if that process failed. */
  async #work(): Promise<void> {
    while (this.#jobs.length > 0) await this.#workUntilItEnds()
  }

  #workUntilItEnds(): Promise<void> {
    return new Promise(resolve => {
      const child = fork(join(import.meta.dirname, 'worker.ts'), { execArgv: EXEC_ARGV })
      let job: J | undefined
      this.#children.add(child)
      const next = () => {
        job = this.#jobs.shift()
        if (job === undefined) child.disconnect()
        else child.send(job)
      }
      const ended = (why: string) => {
        this.#children.delete(child)
        if (job !== undefined) this.#onDone(job, undefined, why)
        job = undefined
        resolve()
      }
      child.on('message', result => {
        if (job === undefined) return
        this.#onDone(job, result as Results[J['kind']], '')
        next()
      })
      child.on('error', error => ended(error.message))
      child.on('exit', (code, signal) => ended(signal ?? `exit code ${code}`))
      next()
    })
  }
}
