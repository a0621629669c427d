import { type ChildProcess, fork } from 'node:child_process'
import type { Job, Results, Step } from './jobs.ts'
import { WORKER_FLAG } from './worker-flag.ts'
import type { Told } from './worker.ts'

/**
 * Most objects of a cluster live long. With a larger young generation, V8 copies fewer of them
 * twice, which saves a tenth of the time. A cluster of thousands of members also needs a larger
 * heap than the default.
 */
const EXEC_ARGV = ['--max-semi-space-size=128', '--max-old-space-size=16384']

/**
 * The program that each process runs: the same as this process, from the sources or from the
 * bundle.
 */
export interface Program {
  readonly path: string
  readonly execArgv: readonly string[]
}

const thisProgram = (): Program => ({ path: process.argv[1] ?? '', execArgv: process.execArgv })

export interface Heard<J extends Job> {
  /**
   * Called when a job has ended, in any order. If its process failed, `result` is undefined, and
   * `why` says why.
   */
  done(job: J, result: Results[J['kind']] | undefined, why: string): void
  step?(job: J, step: Step): void
}

/** Runs clusters in several processes. Each process runs one cluster at a time. */
export class Pool<J extends Job> {
  readonly #children = new Set<ChildProcess>()
  readonly #jobs: J[]
  readonly #heard: Heard<J>
  readonly #program: Program

  constructor(jobs: readonly J[], heard: Heard<J>, program: Program = thisProgram()) {
    this.#jobs = [...jobs]
    this.#heard = heard
    this.#program = program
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
      const { path, execArgv } = this.#program
      const child = fork(path, ['sim', WORKER_FLAG], { execArgv: [...execArgv, ...EXEC_ARGV] })
      let job: J | undefined
      this.#children.add(child)
      const next = () => {
        job = this.#jobs.shift()
        if (job === undefined) child.disconnect()
        else child.send(job)
      }
      const ended = (why: string) => {
        this.#children.delete(child)
        if (job !== undefined) this.#heard.done(job, undefined, why)
        job = undefined
        resolve()
      }
      child.on('message', message => {
        const reply = message as Told
        if (job === undefined) return
        if ('step' in reply) return this.#heard.step?.(job, reply.step)
        this.#heard.done(job, reply.result as Results[J['kind']], '')
        next()
      })
      child.on('error', error => ended(error.message))
      child.on('exit', (code, signal) => ended(signal ?? `exit code ${code}`))
      next()
    })
  }
}
