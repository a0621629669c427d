import { closeSync, openSync, writeFileSync } from 'node:fs'
import { messageOf } from '../../../src/base/index.ts'
import { print, printJson } from '../../../src/cli/output/output.ts'
import { UsageError } from '../../../src/cli/output/usage-error.ts'
import type { Shown } from './options.ts'
import type { Plot } from './plot.ts'
import { plotSvg } from './plot-svg.ts'

/**
 * Checks that the file for the plots can be written, before a run that may take hours.
 * @throws UsageError
 */
export function checkPlace({ plot }: Shown): void {
  if (plot === undefined) return
  try {
    closeSync(openSync(plot, 'a'))
  } catch (cause) {
    throw new UsageError(`--plot: ${plot} cannot be written: ${messageOf(cause)}`, { cause })
  }
}

/** Prints the results in the chosen format, and writes the plots to the chosen file. */
export function show(
  shown: Shown,
  outcome: { text(): string; json: object; plots: readonly Plot[] },
): void {
  if (shown.plot !== undefined) writeFileSync(shown.plot, plotSvg(outcome.plots))
  if (shown.output === 'json') printJson(outcome.json)
  else print(shown.output === 'svg' ? plotSvg(outcome.plots).trimEnd() : outcome.text())
}

/** The width of a plot on this terminal. */
export function columns(): number {
  return Math.min(100, Math.max(40, process.stdout.columns ?? 78))
}
