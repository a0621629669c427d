import { writeFileSync } from 'node:fs'
import { formatOf, print, printJson } from '../../../src/cli/output/output.ts'
import type { ScaleRun } from '../index.ts'
import type { StudyOptions } from './options.ts'
import { plotSvg } from './plot-svg.ts'
import { runJobs } from './run-jobs.ts'
import { scalePlots, scaleText } from './scale-text.ts'

const SIZES = [10, 100, 1000] as const
/**
 * Larger rings run without Serf. Serf keeps a second member list in each member, which would
 * need too much memory.
 */
const SERF_MEMBERS_MAX = 1000

/** Measures how long news takes in rings of several sizes. */
export async function runScaleStudy(options: StudyOptions): Promise<void> {
  const sizes = options.members ?? SIZES
  const runs = sizes.flatMap(members => options.seeds.flatMap(seed => runsOf(members, seed)))
  const largestFirst = runs.toSorted((a, b) => b.members - a.members) // the largest rings take longest
  const jobs = largestFirst.map(run => ({ kind: 'scale', run }) as const)
  const results = await runJobs(jobs, options.jobs)
  const outcomes = results.map(({ result }) => result)
  if (outcomes.length === 0) return
  if (options.plot !== undefined) writeFileSync(options.plot, plotSvg(scalePlots(outcomes)))
  if (formatOf(options) === 'json')
    printJson({ study: 'scale', seeds: options.seeds, results: outcomes })
  else print(scaleText(outcomes, options.seeds))
}

function runsOf(members: number, seed: number): ScaleRun[] {
  const membership: ScaleRun = { members, core: 'memberlist', seed }
  return members > SERF_MEMBERS_MAX ? [membership] : [membership, { members, core: 'serf', seed }]
}
