/** Compares the ratios of a run with those in `ratios.json`. A lower ratio is better. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

export type Ratios = Record<string, number>

const PATH = join(import.meta.dirname, 'ratios.json')
/**
 * The factor by which a ratio may exceed its recorded value. Timings vary more between runs than memory
 * use does.
 */
const TOLERANCE = { time: 1.4, memory: 1.15 }

/** Returns one sentence for each ratio that is clearly worse than the recorded one, or cannot be compared. */
export function regressions(measured: Ratios, recorded: Ratios = readRecorded()): string[] {
  if (Object.keys(measured).length === 0) return ['these tables have no ratio to compare']
  return Object.entries(measured).flatMap(([name, ratio]) => {
    const before = recorded[name]
    if (before === undefined) return `"${name}" is not recorded; run it with --record`
    const tolerance = name.startsWith('memory') ? TOLERANCE.memory : TOLERANCE.time
    return ratio <= before * tolerance ? [] : `"${name}" is ${ratio}, and was ${before}`
  })
}

/** Saves these ratios, and keeps all other recorded ratios. */
export function record(measured: Ratios): void {
  writeFileSync(PATH, `${JSON.stringify({ ...readRecorded(), ...measured }, undefined, 2)}\n`)
}

function readRecorded(): Ratios {
  return JSON.parse(readFileSync(PATH, 'utf8')) as Ratios
}
