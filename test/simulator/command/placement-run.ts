import { EXIT } from '../../../src/cli/output/exit.ts'
import { resolveOutputFormat, print, printJson, printMessage } from '../../../src/cli/output/output.ts'
import { type PlacementOutcome, runPlacement } from '../placement/random-run.ts'
import { percentile, sum } from '../statistics.ts'
import type { PlacementOptions } from './options.ts'
import { runJobs } from './run-jobs.ts'

type Run = PlacementOutcome & { readonly seed: number }

/** Runs the randomized tests of replica placement. Sets the exit code to 1 if any run fails. */
export async function runPlacementTests(options: PlacementOptions): Promise<void> {
  const { seed, trustGossip: trustsGossip = false } = options
  const runs =
    seed === undefined
      ? await runMany(options)
      : [{ seed, ...runPlacement({ seed, trustsGossip }, printMessage) }]
  const wrong = runs.filter(run => problemOf(run) !== undefined)
  for (const run of wrong) {
    const replay = `npm run sim -- placement --seed=${run.seed}${trustsGossip ? ' --trust-gossip' : ''}`
    printMessage(`seed ${run.seed}: ${problemOf(run)}\n  replay: ${replay}`)
  }
  if (resolveOutputFormat(options) === 'json') printJson({ study: 'placement', runs })
  else if (runs.length > 0) print(summaryOf(runs))
  if (wrong.length > 0) process.exitCode ??= EXIT.failed
}

async function runMany({ seeds = 20, from = 1, jobs, trustGossip }: PlacementOptions): Promise<Run[]> {
  const all = Array.from({ length: seeds }, (_, index) => {
    return {
      kind: 'placement',
      run: { seed: from + index, trustsGossip: trustGossip === true },
    } as const
  })
  return (await runJobs(all, jobs)).map(({ job, result }) => ({ seed: job.run.seed, ...result }))
}

function problemOf({ failure, violations }: Run): string | undefined {
  return failure ?? violations[0]
}

function summaryOf(runs: readonly Run[]): string {
  const totalOf = (key: 'events' | 'plannedEvents' | 'drains') => sum(runs.map(run => run[key]))
  const hosts = runs.map(run => run.hosts)
  const recoveries = runs.flatMap(run => run.recoveryMs ?? [])
  const seconds = (share: number) => ((percentile(recoveries, share) ?? 0) / 1_000).toFixed(1)
  return [
    `${runs.filter(run => run.failure === undefined).length} of ${runs.length} runs on ${percentile(hosts, 0)} to ${percentile(hosts, 1)} hosts ended with exactly N`,
    `${totalOf('events')} events, ${totalOf('plannedEvents')} of them planned; ${totalOf('drains')} drains`,
    `a drain or a planned event left a replica too few: ${sum(runs.map(run => run.violations.length))} times`,
    `exactly N after the last overlapping event: ${seconds(0.5)} s (median), ${seconds(0.95)} s (95 %), ${seconds(1)} s (most)`,
  ].join('\n')
}
