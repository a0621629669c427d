import { formatCount } from '../../../src/base/tools/index.ts'
import { EXIT } from '../../../src/cli/output/exit.ts'
import { printMessage } from '../../../src/cli/output/output.ts'
import type { Job, Results } from './jobs.ts'
import { type OnDone, ProcessPool } from './process-pool.ts'

/** The exit code that shells use after Ctrl-C. */
const INTERRUPTED = 130

/**
 * Runs jobs in a process pool. On Ctrl-C, it kills the processes and returns the results so far. Sets
 * the exit code to 1 if a process failed, or to 130 after Ctrl-C.
 * @returns the results in the same order as the jobs
 */
export async function runJobs<J extends Job>(
  jobs: readonly J[],
  processes: number,
  onDone?: OnDone<J>,
) {
  const results = new Map<J, Results[J['kind']]>()
  let isInterrupted = false
  const pool = new ProcessPool(jobs, (job, result, why) => {
    if (isInterrupted) return
    if (result === undefined) {
      printMessage(`a cluster was lost because its process ended: ${why}`)
      process.exitCode = EXIT.failed
    } else results.set(job, result)
    onDone?.(job, result, why)
  })
  const interrupt = () => {
    isInterrupted = true
    pool.kill()
  }
  // Under npm, Ctrl-C sends two signals: one from the terminal and one from npm. The handler stays
  // installed so that the second signal doesn't terminate the program.
  process.on('SIGINT', interrupt).on('SIGTERM', interrupt)
  printMessage(`${formatCount(jobs.length, 'cluster')}, ${Math.min(processes, jobs.length)} at a time`)
  await pool.run(processes)
  if (isInterrupted) {
    printMessage(`interrupted: ${results.size} of ${jobs.length} clusters were through`)
    process.exitCode = INTERRUPTED
  }
  return jobs.flatMap(job => {
    const result = results.get(job)
    return result === undefined ? [] : [{ job, result }]
  })
}
