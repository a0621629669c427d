import type { ImportDifference, ImportEffect } from '../differences.ts'

/** A line of a foreign file that is neither empty nor a comment. */
export interface FileLine {
  readonly path: string
  readonly line: number
  readonly section: string
  /** Empty if the line has no key. */
  readonly key: string
  readonly value: string
}

/** A row in a reader's table of the keys that it knows, but leaves out. */
export type LeftOut = readonly [keys: RegExp, effect: ImportEffect, advice: string]

/** Muster cannot convert a value. The message is the advice, and has no part of the value. */
export class Refusal extends Error {}

const UNKNOWN: LeftOut = [
  /^/,
  'behaviour',
  'Muster does not know this line, and leaves it out. Check whether the program needs it',
]
/** Keys whose values are never printed. */
const MAY_BE_SECRET =
  /^(Exec(?!Paths)|Environment$|SetCredential|StandardInput(Text|Data)|command|environment|password|username)/

/**
 * Keeps the account of a file's lines. A reader sees a line only by taking it, and `close` names each line
 * that nobody has taken. So no line can be forgotten.
 */
export class LineAccount {
  /** Values of variables that the reader has put into commands. */
  readonly secrets: string[] = []
  readonly #open: Set<FileLine>
  readonly #differences: ImportDifference[] = []

  constructor(lines: readonly FileLine[]) {
    this.#open = new Set(lines)
  }

  /** Takes the lines that fit. The caller carries them over, or names them. */
  take(fits: (line: FileLine) => boolean): FileLine[] {
    const lines = [...this.#open].filter(fits)
    for (const line of lines) this.#open.delete(line)
    return lines
  }

  /** Converts a line's value. A `Refusal` names the line, and the reader goes on with the others. */
  convert<T>(line: FileLine | undefined, read: (value: string, line: FileLine) => T): T | undefined {
    try {
      return line && read(line.value, line)
    } catch (failure) {
      if (!(failure instanceof Refusal) || line === undefined) throw failure
      this.name(line, 'refused', failure.message)
      return undefined
    }
  }

  /** @param about a line, or the path of a file */
  name(about: FileLine | string, effect: ImportEffect, advice: string, text?: string): void {
    const { path, line } = typeof about === 'string' ? { path: about, line: undefined } : about
    text ??= typeof about === 'string' ? '' : textOf(about, !MAY_BE_SECRET.test(about.key))
    this.#differences.push({ path, line, text, advice, effect })
  }

  /** Names all lines that are left, by the first row that fits. @returns all differences */
  close(tableFor: (line: FileLine) => readonly LeftOut[]): ImportDifference[] {
    for (const line of this.take(() => true)) {
      const row = tableFor(line).find(([keys]) => keys.test(line.key))
      const [, effect, advice] = row ?? UNKNOWN
      this.name(line, effect, advice, row && line.key !== '' ? undefined : textOf(line, false))
    }
    return this.#differences
  }
}

/** A broken line may be a part of a secret. So only what looks like a key is printed. */
function textOf({ key, value }: FileLine, withValue: boolean): string {
  if (!/^[A-Za-z][A-Za-z_.-]{0,39}$/.test(key)) return ''
  return `${key}=${withValue || value === '' ? value : '…'}`
}

/** Makes a row of a table. @param keys patterns, separated by white space */
export function row(keys: string, effect: ImportEffect, advice: string): LeftOut {
  return [new RegExp(`^(${keys.trim().split(/\s+/).join('|')})$`), effect, advice]
}
