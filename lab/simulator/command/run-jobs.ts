import { systemClock } from '../../../src/base/index.ts'
import { EXIT } from '../../../src/cli/output/exit.ts'
import { printMessage } from '../../../src/cli/output/output.ts'
import { Bar } from './bar.ts'
import type { Job, Results, Step } from './jobs.ts'
import { Pool } from './pool.ts'

export interface Ran<J extends Job> {
  readonly results: readonly { readonly job: J; readonly result: Results[J['kind']] }[]
  /** The exit code: 0, 1 if a process failed, or 130 after Ctrl-C. */
  readonly exitCode: number
}

/** The exit code that shells use after Ctrl-C. */
const INTERRUPTED = 130

/**
 * Runs jobs in a pool of processes, and shows a progress bar. After Ctrl-C, it ends the
 * processes, prints the progress of each unfinished job, and returns the results so far. The
 * results are in the order of the jobs.
 */
export async function runJobs<J extends Job>(jobs: readonly J[], processes: number): Promise<Ran<J>> {
  const startedAtMs = systemClock.nowMs()
  const elapsedMs = () => systemClock.nowMs() - startedAtMs
  const bar = new Bar(jobs.length)
  const results = new Map<J, Results[J['kind']]>()
  const unfinished = new Map<J, Step>()
  let exitCode: number = EXIT.ok
  const pool = new Pool(jobs, {
    done(job, result, why) {
      if (exitCode === INTERRUPTED) return
      bar.done(job)
      unfinished.delete(job)
      if (result === undefined) {
        bar.clear()
        printMessage(`a cluster was lost because its process ended: ${why}`)
        exitCode = EXIT.failed
      } else results.set(job, result)
      bar.show(elapsedMs())
    },
    step(job, step) {
      unfinished.set(job, step)
      bar.step(job, step.share)
      bar.show(elapsedMs())
    },
  })
  const interrupt = () => {
    exitCode = INTERRUPTED
    pool.kill()
  }
  // With npm, one Ctrl-C arrives twice: from the terminal and from npm. So the second signal
  // must not end the program.
  process.on('SIGINT', interrupt).on('SIGTERM', interrupt)
  if (process.stderr.isTTY) bar.show(0)
  else
    printMessage(
      `${jobs.length} ${jobs.length === 1 ? 'ring' : 'rings'}, ${Math.min(processes, jobs.length)} at a time`,
    )
  await pool.run(processes)
  if (exitCode !== INTERRUPTED) process.off('SIGINT', interrupt).off('SIGTERM', interrupt)
  bar.clear()
  if (exitCode === INTERRUPTED) {
    printMessage(`interrupted: ${results.size} of ${jobs.length} rings were through`)
    for (const [job, step] of unfinished) printMessage(`  ${stoodText(job, step)}`)
  }
  const inOrder = jobs.flatMap(job => {
    const result = results.get(job)
    return result === undefined ? [] : [{ job, result }]
  })
  return { results: inOrder, exitCode }
}

function stoodText(job: Job, { share, sample }: Step): string {
  const name =
    job.kind === 'scenario'
      ? `seed ${job.seed}`
      : job.kind === 'scale'
        ? `${job.run.members} members`
        : ''
  const state =
    sample === undefined
      ? ''
      : `: ${(sample.agreement * 100).toFixed(1)} % of the views right, ${sample.falsePositives} false positives so far`
  return `${name} was at ${Math.round(share * 100)} %${state}`
}
