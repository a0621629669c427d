import { closeSync, openSync, readSync } from 'node:fs'
import { messageOf } from '../../../src/base/tools/index.ts'
import { formatOf, print, printJson } from '../../../src/cli/output/output.ts'
import { UsageError } from '../../../src/cli/output/usage-error.ts'
import type { ScenarioOptions } from './options.ts'
import { runJobs } from './run-jobs.ts'
import { scenarioText } from './scenario-text.ts'
import { readScenario, type ScenarioText } from './scenario-source.ts'
import { summaryOf } from './summary.ts'

/** Runs a scenario once for each seed, and prints the summary. */
export async function runScenarioCommand(options: ScenarioOptions): Promise<void> {
  const file = options.file === undefined ? undefined : fileOf(options.file)
  const { scenario, seeds } = readScenario(file, options.flags)
  const jobs = seeds.map(seed => ({ kind: 'scenario', scenario, seed }) as const)
  const runs = (await runJobs(jobs, options.jobs)).map(({ result }) => result)
  if (runs.length === 0) return
  const summary = summaryOf(runs)
  const finishedSeeds = runs.map(({ seed }) => seed)
  if (formatOf(options) === 'json') printJson({ scenario, seeds: finishedSeeds, summary, runs })
  else print(scenarioText(scenario, finishedSeeds, summary))
}

function fileOf(name: string): ScenarioText {
  try {
    return { name, text: textOf(name) }
  } catch (cause) {
    throw new UsageError(`${name} is not a scenario that can be read (${messageOf(cause)})`, { cause })
  }
}

/** Maximum size of a scenario. A list of all members of the largest ring needs a tenth of it. */
const TEXT_BYTES_MAX = 1 << 20

/**
 * Reads a file or a pipe. Stops at the maximum size, so that a device without an end is refused,
 * too.
 */
function textOf(name: string): string {
  const buffer = Buffer.alloc(TEXT_BYTES_MAX + 1)
  const file = openSync(name, 'r')
  try {
    let length = 0
    for (let read = -1; read !== 0 && length < buffer.length; length += read)
      read = readSync(file, buffer, length, buffer.length - length, null)
    if (length > TEXT_BYTES_MAX) throw new Error(`it is longer than ${TEXT_BYTES_MAX} bytes`)
    return buffer.toString('utf8', 0, length)
  } finally {
    closeSync(file)
  }
}
