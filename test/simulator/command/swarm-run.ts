import { systemRandom } from '../../../src/base/tools/index.ts'
import { EXIT } from '../../../src/cli/output/exit.ts'
import { resolveOutputFormat, print, printJson, printMessage } from '../../../src/cli/output/output.ts'
import { type Swarm, swarm } from '../index.ts'
import { replayOf, type SwarmOptions } from './options.ts'
import { runJobs } from './run-jobs.ts'

interface Run {
  readonly seed: number
  /** A description of the failure, or undefined if the cluster converged after every step. */
  readonly failure: string | undefined
}

/** Runs the randomized gossip tests. Sets the exit code to 1 if any cluster fails to converge. */
export async function runSwarm(options: SwarmOptions): Promise<void> {
  const { members, core, seed } = options
  const runs = seed === undefined ? await runMany(options) : [runWithSteps({ members, core, seed })]
  const agreed = runs.filter(({ failure }) => failure === undefined).length
  if (resolveOutputFormat(options) === 'json') printJson({ members, core, runs })
  else print(`${agreed} of ${runs.length} clusters of ${members} always agreed again`)
  if (agreed < runs.length) process.exitCode ??= EXIT.failed
}

function runWithSteps(cluster: Swarm): Run {
  const { failure } = swarm(cluster, ({ step, tookMs }) =>
    printMessage(`${String(tookMs).padStart(7)} ms  ${step}`),
  )
  if (failure !== undefined) printMessage(`seed ${cluster.seed} failed ${failure}`)
  return { seed: cluster.seed, failure }
}

async function runMany({ members, core, seeds = 5, from, jobs }: SwarmOptions): Promise<Run[]> {
  const clusters = Array.from({ length: seeds }, (_, index) => {
    const seed = from === undefined ? systemRandom.below(2 ** 31) : from + index
    return { kind: 'swarm', cluster: { members, core, seed } } as const
  })
  const runs: Run[] = []
  await runJobs(clusters, jobs, ({ cluster }, outcome, why) => {
    const failure = outcome === undefined ? `because its process ended: ${why}` : outcome.failure
    runs.push({ seed: cluster.seed, failure })
    if (failure !== undefined)
      printMessage(`seed ${cluster.seed} failed ${failure}\n  replay: ${replayOf(cluster)}`)
  })
  return runs.toSorted((a, b) => a.seed - b.seed)
}
