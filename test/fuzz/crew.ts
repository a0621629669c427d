import { once } from 'node:events'
import { Worker } from 'node:worker_threads'
import { CASE, type Escape, type Job, type JobResult, OVER, READY } from './cases.ts'

/** A case counts as hanging if it repeatedly takes longer than this. */
export const CASE_MS_MAX = 1000
/**
 * The CPU time that all threads together must have used before a slow case counts as hanging. With
 * less, the case may only have been waiting for a CPU.
 */
const CASE_CPU_MS_MIN = 2 * CASE_MS_MAX
/**
 * After this long, a case counts as hanging whatever its CPU use. A case that awaits a promise that
 * never settles uses no CPU time, and no case has to wait this long for a CPU.
 */
const CASE_WAIT_MS_MAX = 10 * CASE_MS_MAX
const HANGS_TRIES = 3
const WATCH_MS = 100
/**
 * The memory limits for a worker thread's heap, and for the whole process, which is checked every
 * `WATCH_MS`. For comparison, a case reads at most 4 KiB of input by default.
 */
const HEAP_MIB_MAX = 512
const RSS_BYTES_MAX = 2 * 2 ** 30

/** A case that didn't finish. */
export interface Stuck {
  readonly nth: number
  readonly what: string
}

export type Outcome = JobResult | Escape | Stuck

/**
 * Runs jobs one at a time in a worker thread, and monitors that thread. If the thread hangs, it is
 * terminated and the outcome names the case that it was running.
 */
export class CrewMember {
  readonly #at = new Int32Array(new SharedArrayBuffer(8))
  #worker: Worker | undefined

  /** @param signal stops the job after the current case. The outcome covers the cases run so far */
  async run(job: Job, signal?: AbortSignal): Promise<Outcome> {
    const end = () => void Atomics.store(this.#at, OVER, 1)
    Atomics.store(this.#at, OVER, signal?.aborted === true ? 1 : 0)
    signal?.addEventListener('abort', end)
    try {
      return await this.#tryAll(job)
    } finally {
      signal?.removeEventListener('abort', end)
    }
  }

  async stop(): Promise<void> {
    const worker = this.#worker
    this.#worker = undefined
    await worker?.terminate()
  }

  async #tryAll(job: Job): Promise<Outcome> {
    let outcome = await this.#try(job)
    for (let tries = 1; isHang(outcome) && tries < HANGS_TRIES; tries++) {
      const alone = await this.#try({ ...job, from: outcome.nth, count: 1 })
      if ('what' in alone) return alone
      outcome = await this.#try(job)
    }
    return outcome
  }

  async #try(job: Job): Promise<Outcome> {
    const worker = this.#worker ?? (await this.#started())
    Atomics.store(this.#at, CASE, -1)
    return new Promise<Outcome>((resolve, reject) => {
      let last = -1
      let sinceMs = performance.now()
      let sinceCpuMs = cpuMs()
      const settle = (act: () => void) => {
        clearInterval(watch)
        worker.off('message', onResult).off('error', onError).off('exit', onExit)
        act()
      }
      const onResult = (result: JobResult | Escape | typeof READY) => {
        if (result !== READY) settle(() => resolve(result))
      }
      const onError = (failure: Error) => give(`ended the thread: ${failure.stack ?? failure.message}`)
      const onExit = (code: number) => settle(() => reject(new Error(`the thread ended with ${code}`)))
      const give = (what: string) => {
        const nth = Atomics.load(this.#at, CASE)
        settle(() => void this.stop().then(() => resolve({ nth, what })))
      }
      const watch = setInterval(() => {
        const at = Atomics.load(this.#at, CASE)
        if (at !== last) [last, sinceMs, sinceCpuMs] = [at, performance.now(), cpuMs()]
        else if (at >= 0 && isTooLong(performance.now() - sinceMs, cpuMs() - sinceCpuMs)) give(HANGS)
        if (process.memoryUsage.rss() > RSS_BYTES_MAX) give(`holds more than ${RSS_BYTES_MAX} bytes`)
      }, WATCH_MS)
      worker.on('message', onResult).on('error', onError).on('exit', onExit)
      worker.postMessage(job)
    })
  }

  async #started(): Promise<Worker> {
    const worker = new Worker(ENTRY, {
      eval: true,
      workerData: { at: this.#at },
      resourceLimits: { maxOldGenerationSizeMb: HEAP_MIB_MAX },
    })
    this.#worker = worker
    for (let said: unknown; said !== READY;) [said] = await once(worker, 'message')
    return worker
  }
}

/**
 * A worker thread doesn't inherit this thread's TypeScript loader, so it has to register tsx itself.
 */
const ENTRY = `import('tsx/esm/api').then(tsx => (tsx.register(), import(${JSON.stringify(new URL('./worker.ts', import.meta.url).href)})))`
const HANGS = `takes longer than ${CASE_MS_MAX} ms`

/**
 * Returns whether a case hangs, either by computing for too long or by awaiting a promise that never
 * settles.
 * @param cpuMs the CPU time of all threads since the case began
 */
export function isTooLong(wallMs: number, cpuMs: number): boolean {
  return wallMs > CASE_WAIT_MS_MAX || (wallMs > CASE_MS_MAX && cpuMs > CASE_CPU_MS_MIN)
}

function cpuMs(): number {
  const { user, system } = process.cpuUsage()
  return (user + system) / 1000
}

function isHang(outcome: Outcome): outcome is Stuck {
  return 'what' in outcome && outcome.what === HANGS
}
