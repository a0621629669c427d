import { systemRandom } from '../../../src/base/tools/index.ts'
import { EXIT } from '../../../src/cli/output/exit.ts'
import { formatOf, print, printJson, printMessage } from '../../../src/cli/output/output.ts'
import { type Swarm, swarm } from '../index.ts'
import { replayOf, type SwarmOptions } from './options.ts'
import { runJobs } from './run-jobs.ts'

interface Run {
  readonly seed: number
  /** Undefined if the members always agreed again. */
  readonly failure: string | undefined
}

/** Runs the random tests. The exit code is 1 if the members of a ring did not agree. */
export async function runSwarm(options: SwarmOptions): Promise<void> {
  const { members, core, seed } = options
  const runs = seed === undefined ? await runMany(options) : [runWithSteps({ members, core, seed })]
  const agreed = runs.filter(({ failure }) => failure === undefined).length
  if (formatOf(options) === 'json') printJson({ members, core, runs })
  else print(`${agreed} of ${runs.length} rings of ${members} always agreed again`)
  if (agreed < runs.length) process.exitCode ??= EXIT.failed
}

function runWithSteps(ring: Swarm): Run {
  const { failure } = swarm(ring, ({ step, tookMs }) =>
    printMessage(`${String(tookMs).padStart(7)} ms  ${step}`),
  )
  if (failure !== undefined) printMessage(`seed ${ring.seed} failed ${failure}`)
  return { seed: ring.seed, failure }
}

async function runMany({ members, core, seeds = 5, from, jobs }: SwarmOptions): Promise<Run[]> {
  const rings = Array.from({ length: seeds }, (_, index) => {
    const seed = from === undefined ? systemRandom.below(2 ** 31) : from + index
    return { kind: 'swarm', ring: { members, core, seed } } as const
  })
  const runs: Run[] = []
  await runJobs(rings, jobs, ({ ring }, outcome, why) => {
    const failure = outcome === undefined ? `because its process ended: ${why}` : outcome.failure
    runs.push({ seed: ring.seed, failure })
    if (failure !== undefined)
      printMessage(`seed ${ring.seed} failed ${failure}\n  replay: ${replayOf(ring)}`)
  })
  return runs.toSorted((a, b) => a.seed - b.seed)
}
