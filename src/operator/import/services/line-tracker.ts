import type { ImportDifference, ImportEffect } from '../differences.ts'

/** A line of the imported file that is neither empty nor a comment. */
export interface FileLine {
  readonly path: string
  readonly line: number
  readonly section: string
  /** Empty if the line has no key. */
  readonly key: string
  readonly value: string
}

/**
 * A rule for keys that the importer recognizes but doesn't convert. It consists of a pattern for the
 * keys, the effect of omitting them, and advice for the operator.
 */
export type OmissionRule = readonly [keys: RegExp, effect: ImportEffect, advice: string]

/**
 * Thrown if Muster can't convert a value. The message tells the operator what to do, and never quotes
 * the value.
 */
export class Refusal extends Error {}

const UNKNOWN: OmissionRule = [
  /^/,
  'behaviour',
  'Muster does not recognize this line, and leaves it out. Check whether the program needs it',
]
/** Keys whose values are never printed. */
const MAY_BE_SECRET = /^(command|environment|password|username)/

/**
 * Tracks which lines of a file the importer has handled, so that no line can be dropped silently. The
 * importer can only get a line through `consume`, and `reportUnhandled` reports every line that it never asked for.
 */
export class LineTracker {
  /** The values of variables that the importer has substituted into commands. */
  readonly secrets: string[] = []
  readonly #unhandled: Set<FileLine>
  readonly #differences: ImportDifference[] = []

  constructor(lines: readonly FileLine[]) {
    this.#unhandled = new Set(lines)
  }

  /**
   * Returns the matching lines, and marks them as handled. The caller must either convert these lines
   * or report them with `report`.
   */
  consume(matches: (line: FileLine) => boolean): FileLine[] {
    const lines = [...this.#unhandled].filter(matches)
    for (const line of lines) this.#unhandled.delete(line)
    return lines
  }

  /**
   * Converts a line's value with `read`. If `read` throws a `Refusal`, this reports the line as refused
   * and returns undefined, so that the import can continue.
   */
  convert<T>(line: FileLine | undefined, read: (value: string, line: FileLine) => T): T | undefined {
    try {
      return line && read(line.value, line)
    } catch (failure) {
      if (!(failure instanceof Refusal) || line === undefined) throw failure
      this.report(line, 'refused', failure.message)
      return undefined
    }
  }

  /**
   * Reports a difference to the operator.
   * @param about a line, or the path of a file
   */
  report(about: FileLine | string, effect: ImportEffect, advice: string, text?: string): void {
    const { path, line } = typeof about === 'string' ? { path: about, line: undefined } : about
    text ??= typeof about === 'string' ? '' : formatLine(about, !MAY_BE_SECRET.test(about.key))
    this.#differences.push({ path, line, text, advice, effect })
  }

  /**
   * Reports every line that the importer hasn't handled, with the effect and advice of the first
   * matching `OmissionRule`.
   * @returns all differences, including those that were reported earlier
   */
  reportUnhandled(tableFor: (line: FileLine) => readonly OmissionRule[]): ImportDifference[] {
    for (const line of this.consume(() => true)) {
      const row = tableFor(line).find(([keys]) => keys.test(line.key))
      const [, effect, advice] = row ?? UNKNOWN
      this.report(line, effect, advice, row && line.key !== '' ? undefined : formatLine(line, false))
    }
    return this.#differences
  }
}

/**
 * Formats a line for a message. Returns an empty string if the key does not look like a key, because a
 * malformed line may be part of a secret.
 */
function formatLine({ key, value }: FileLine, withValue: boolean): string {
  if (!/^[A-Za-z][A-Za-z_.-]{0,39}$/.test(key)) return ''
  return `${key}=${withValue || value === '' ? value : '…'}`
}

/**
 * Creates an `OmissionRule`.
 * @param keys regular expressions for the keys, separated by whitespace
 */
export function createOmissionRule(keys: string, effect: ImportEffect, advice: string): OmissionRule {
  return [new RegExp(`^(${keys.trim().split(/\s+/).join('|')})$`), effect, advice]
}
