/** Figures of two makes side by side. */
import { median } from '../test/harness/median.ts'

/** One line: medians, then the ratio ours/theirs, then the ranges. Without `theirs`, only our figures. */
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

/** None of two counts of nothing. */
function ratio(a: number, b: number): string {
  return b === 0 ? '–' : (a / b).toFixed(3)
}

function range(values: readonly number[], digits: number): string {
  return `${Math.min(...values).toFixed(digits)}–${Math.max(...values).toFixed(digits)}`
}
