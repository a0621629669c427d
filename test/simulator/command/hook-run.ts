import { EXIT } from '../../../src/cli/output/exit.ts'
import { resolveOutputFormat, print, printJson, printMessage } from '../../../src/cli/output/output.ts'
import { type HookOutcome, LIMITS, runHook } from '../address/hook-run.ts'
import { sum } from '../statistics.ts'
import type { AddressOptions } from './options.ts'

/**
 * Runs the randomized tests of `failover.hook` in sequence. Sets the exit code to 1 if any run fails.
 */
export async function runHookTests(options: AddressOptions): Promise<void> {
  const { seed: only, from = only ?? 1, seeds = only === undefined ? 100 : 1 } = options
  const runs: (HookOutcome & { seed: number })[] = []
  for (let seed = from; seed < from + seeds; seed++)
    runs.push({ seed, ...(await runHook(seed, only === undefined ? undefined : printMessage)) })
  const wrong = runs.filter(({ problems }) => problems.length > 0)
  for (const { seed, problems } of wrong)
    printMessage(
      `seed ${seed}: ${problems.join('; ')}\n  replay: npm run sim -- address --hook --seed=${seed}`,
    )
  if (wrong.length > 0) process.exitCode ??= EXIT.failed
  if (resolveOutputFormat(options) === 'json') return printJson({ study: 'hook', runs })
  print(
    `${runs.length - wrong.length} of ${runs.length} runs were right, with ${sum(runs.map(run => run.moves))} moves`,
  )
  for (const [limit, words] of Object.entries(LIMITS))
    print(
      `excused ${runs.flatMap(run => run.excuses).filter(each => each === limit).length} times: ${words}`,
    )
}
