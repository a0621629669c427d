/** Describes and formats the lines of an imported file that don't keep their meaning in Muster. */

/**
 * The effect of a difference on the imported programs.
 * - `none`: they behave as before. The operator is only informed.
 * - `behaviour`: they behave differently, or the effect is unknown. The operator must accept this.
 * - `refused`: the result would not work, so the import is refused.
 */
export type ImportEffect = 'none' | 'behaviour' | 'refused'

export interface ImportDifference {
  readonly path: string
  /** Undefined if the difference is about the whole file, or about a line that is missing. */
  readonly line: number | undefined
  /** The text to print for the line. If the line's value may contain a secret, this is only the key. */
  readonly text: string
  /** Says what is different, and what to do. Lines with the same advice are printed together. */
  readonly advice: string
  readonly effect: ImportEffect
}

/**
 * The heading for each effect, in print order. The worst effect comes last, so that it stays on the
 * screen.
 */
const HEADINGS: Readonly<Record<ImportEffect, string>> = {
  none: 'Good to know:',
  behaviour: 'This will behave differently:',
  refused: 'Muster cannot import this:',
}

const TEXT_CHARS_MAX = 100

/**
 * Formats the differences for the terminal, grouped by effect. Lines with the same advice are listed
 * together, with the advice below them.
 */
export function differencesText(differences: readonly ImportDifference[]): string {
  const byEffect = Map.groupBy(differences, ({ effect }) => effect)
  const parts = Object.entries(HEADINGS).flatMap(([effect, heading]) => {
    const groups = Map.groupBy(byEffect.get(effect as ImportEffect) ?? [], ({ advice }) => advice)
    const texts = [...groups].map(([advice, group]) => `${formatDifferenceLines(group)}\n    ${advice}`)
    return texts.length === 0 ? [] : [`${heading}\n${texts.join('\n')}\n`]
  })
  return parts.join('\n')
}

/**
 * Returns the error message to print if the differences block the import, or undefined if the import
 * can continue.
 * @param isAccepted whether the user passed `--accept-differences`
 */
export function findImportBlocker(
  differences: readonly ImportDifference[],
  isAccepted: boolean,
): string | undefined {
  const has = (wanted: ImportEffect) => differences.some(({ effect }) => effect === wanted)
  if (has('refused'))
    return 'Nothing was written. Fix the lines that Muster cannot import, then run the import again'
  if (has('behaviour') && !isAccepted)
    return 'Nothing was written, because of the differences above. To import anyway, add --accept-differences'
  return undefined
}

/** Formats the location of a line, such as `supervisord.conf:7`. */
export function formatLocation({ path, line }: Pick<ImportDifference, 'path' | 'line'>): string {
  return line === undefined ? path : `${path}:${line}`
}

function formatDifferenceLines(group: readonly ImportDifference[]): string {
  const lines = group.map(difference => {
    const { text } = difference
    const short = text.length > TEXT_CHARS_MAX ? `${text.slice(0, TEXT_CHARS_MAX)}…` : text
    return `  ${formatLocation(difference)}${short === '' ? '' : `: ${short}`}`
  })
  return [...new Set(lines)].join('\n')
}
