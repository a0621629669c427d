import { writeFileSync } from 'node:fs'
import { formatOf, print, printJson } from '../../../src/cli/output/output.ts'
import { CONFIGURATIONS, intervalScenario, type Report, thresholdScenario } from '../index.ts'
import type { Job } from './jobs.ts'
import type { Cell, CellResult } from './lifeguard-cell.ts'
import { lifeguardPlots, lifeguardText } from './lifeguard-text.ts'
import type { StudyOptions } from './options.ts'
import { plotSvg } from './plot-svg.ts'
import { runJobs } from './run-jobs.ts'

interface Grid {
  readonly slow: readonly number[]
  readonly forMs: readonly number[]
  readonly pauseMs: readonly number[]
  readonly thresholdSlow: readonly number[]
  readonly thresholdForMs: readonly number[]
}

/** The settings with the clearest results. They take ten minutes on two cores. */
const USUAL_GRID: Grid = {
  slow: [1, 4, 16, 32],
  forMs: [2048, 8192, 32_768],
  pauseMs: [64, 4096],
  thresholdSlow: [1, 8, 16, 32],
  thresholdForMs: [32_768],
}

/** All settings, from 128 ms, which no member should notice, to 32 s. They take hours. */
const FULL_GRID: Grid = {
  slow: [1, 4, 8, 16, 32],
  forMs: [128, 512, 2048, 8192, 32_768],
  pauseMs: [1, 16, 64, 256, 1024, 4096, 16_384],
  thresholdSlow: [1, 4, 8, 16, 32],
  thresholdForMs: [16_384, 32_768],
}

type CellJob = Extract<Job, { kind: 'scenario' }> & { readonly cell: Cell }

/** Repeats the experiments of the Lifeguard paper. */
export async function runLifeguardStudy(options: StudyOptions): Promise<void> {
  const jobs = jobsOf(options.full === true ? FULL_GRID : USUAL_GRID, options.seeds)
  const results = await runJobs(jobs, options.jobs)
  const cells = results.map(({ job, result }) => outcomeOf(job.cell, result))
  if (cells.length === 0) return
  if (options.plot !== undefined) writeFileSync(options.plot, plotSvg(lifeguardPlots(cells)))
  if (formatOf(options) === 'json') printJson({ study: 'lifeguard', seeds: options.seeds, cells })
  else print(lifeguardText(cells, options.seeds))
}

/**
 * Lists all protocols with the same settings in a row, so that partial results after Ctrl-C can
 * be compared.
 */
function jobsOf(grid: Grid, seeds: readonly number[]): CellJob[] {
  const jobs: CellJob[] = []
  for (const seed of seeds) {
    for (const forMs of grid.thresholdForMs)
      for (const slow of grid.thresholdSlow)
        for (const configuration of CONFIGURATIONS) {
          const cell: Cell = {
            experiment: 'threshold',
            configuration: configuration.name,
            slow,
            forMs,
            pauseMs: 0,
            seed,
          }
          jobs.push({
            kind: 'scenario',
            scenario: thresholdScenario({ configuration, slow, forMs }),
            seed,
            cell,
          })
        }
    for (const pauseMs of grid.pauseMs)
      for (const forMs of grid.forMs)
        for (const slow of grid.slow)
          for (const configuration of CONFIGURATIONS) {
            const cell: Cell = {
              experiment: 'interval',
              configuration: configuration.name,
              slow,
              forMs,
              pauseMs,
              seed,
            }
            const scenario = intervalScenario({ configuration, slow, forMs, pauseMs })
            jobs.push({ kind: 'scenario', scenario, seed, cell })
          }
  }
  return jobs
}

function outcomeOf(
  cell: Cell,
  { falsePositives, falsePositivesHealthy, cost, spreads }: Report,
): CellResult {
  const detections = spreads
    .filter(({ kind }) => kind === 'slow')
    .map(({ firstMs, lastMs }) => ({ firstMs, lastMs }))
  return { ...cell, falsePositives, falsePositivesHealthy, cost, detections }
}
