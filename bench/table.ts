/** Formats tables that compare the figures of two setups. */
import { median } from '../test/harness/median.ts'

/**
 * Formats one row: the two medians, the ratio of `ours` to `theirs`, and the two ranges. If `theirs` is
 * empty, the row shows only the median and range of `ours`.
 */
export function row(
  name: string,
  ours: readonly number[],
  theirs: readonly number[],
  digits = 0,
): string {
  const a = median(ours)
  const b = median(theirs)
  if (theirs.length === 0)
    return `${name.padEnd(42)}${a.toFixed(digits).padStart(11).padEnd(33)}   ${range(ours, digits)}`
  const cells = [a.toFixed(digits), b.toFixed(digits), ratio(a, b)].map(cell => cell.padStart(11))
  return `${name.padEnd(42)}${cells.join('')}   ${range(ours, digits)} / ${range(theirs, digits)}`
}

/** The heading of a table that compares Muster with `theirs`. */
export function head(name: string, theirs: string): string {
  const cells = ['muster', theirs, 'ratio'].map(cell => cell.padStart(11))
  return `\n${name.padEnd(42)}${cells.join('')}   ranges`
}

/** Formats `a / b`, or a dash if `b` is zero. */
function ratio(a: number, b: number): string {
  return b === 0 ? '–' : (a / b).toFixed(3)
}

function range(values: readonly number[], digits: number): string {
  return `${Math.min(...values).toFixed(digits)}–${Math.max(...values).toFixed(digits)}`
}
