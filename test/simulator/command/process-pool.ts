import { type ChildProcess, fork } from 'node:child_process'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import type { Job, Results } from './jobs.ts'

/**
 * Most objects in a simulated cluster are long-lived. With a larger young generation, V8 copies fewer
 * of them twice, which cuts the run time by 10%. A cluster with thousands of members also needs a
 * larger heap than the default.
 */
const HEAP_OPTIONS = ['--max-semi-space-size=128', '--max-old-space-size=16384']
const EXEC_ARGV = ['--import', createRequire(import.meta.url).resolve('tsx'), ...HEAP_OPTIONS]

/**
 * Called when a job finishes. Jobs can finish in any order. If the job's process failed, `result` is
 * undefined and `why` gives the reason.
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

  /** Resolves when all jobs have finished. */
  async run(processes: number): Promise<void> {
    await Promise.all(
      Array.from({ length: Math.min(processes, this.#jobs.length) }, () => this.#work()),
    )
  }

  /** Kills all worker processes immediately. Unfinished jobs don't produce a result. */
  kill(): void {
    this.#jobs.length = 0
    for (const child of this.#children) child.kill('SIGKILL')
  }

  /** Works through the remaining jobs in one process, which is only replaced if it fails. */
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
