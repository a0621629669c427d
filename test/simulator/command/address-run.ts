import { EXIT } from '../../../src/cli/output/exit.ts'
import { resolveOutputFormat, print, printJson, printMessage } from '../../../src/cli/output/output.ts'
import { type AddressOutcome, runAddress } from '../address/random-run.ts'
import { sum } from '../statistics.ts'
import { runHookTests } from './hook-run.ts'
import type { AddressOptions } from './options.ts'
import { runJobs } from './run-jobs.ts'

type Run = AddressOutcome & { readonly seed: number }

/** Runs the randomized tests of virtual IP failover. Sets the exit code to 1 if any run fails. */
export async function runAddressTests(options: AddressOptions): Promise<void> {
  if (options.hook) return await runHookTests(options)
  const { seed, forceMoves: forcesMoves = false } = options
  const runs =
    seed === undefined
      ? await runMany(options)
      : [{ seed, ...runAddress({ seed, forcesMoves }, printMessage) }]
  const wrong = runs.filter(({ problems }) => problems.length > 0)
  for (const run of wrong) {
    const replay = `npm run sim -- address --seed=${run.seed}${forcesMoves ? ' --force-moves' : ''}`
    printMessage(`seed ${run.seed}: ${run.problems.join('; ')}\n  replay: ${replay}`)
  }
  const moves = sum(runs.map(run => run.moves))
  if (resolveOutputFormat(options) === 'json') printJson({ study: 'address', runs })
  else print(`${runs.length - wrong.length} of ${runs.length} runs were right, with ${moves} moves`)
  if (wrong.length > 0) process.exitCode ??= EXIT.failed
}

async function runMany({ seeds = 100, from = 1, jobs, forceMoves }: AddressOptions): Promise<Run[]> {
  const all = Array.from({ length: seeds }, (_, index) => {
    return { kind: 'address', run: { seed: from + index, forcesMoves: forceMoves === true } } as const
  })
  return (await runJobs(all, jobs)).map(({ job, result }) => ({ seed: job.run.seed, ...result }))
}
