/** Longer output lines are split, so that a service cannot use up the agent's memory. */
export const LINE_BYTES_MAX = 16_384

const LF = 0x0a

export interface OutputLine {
  /** The line without its LF or CRLF ending. Invalid UTF-8 is replaced by U+FFFD. */
  readonly text: string
  /** The line's length in the file, including the line ending. */
  readonly bytes: number
}

/** Splits a stream of byte chunks into lines. */
export class LineSplitter {
  #pending: Buffer = Buffer.alloc(0)

  get pendingBytes(): number {
    return this.#pending.length
  }

  push(bytes: Uint8Array): string[] {
    const all = Buffer.concat([this.#pending, bytes])
    const lines = splitLines(all)
    this.#pending = all.subarray(lines.reduce((sum, line) => sum + line.bytes, 0))
    return lines.map(({ text }) => text)
  }

  /** Like `push`, but does not decode the lines, which is ten times faster. */
  skip(bytes: Buffer): void {
    const end = bytes.lastIndexOf(LF) + 1
    const unfinished = Buffer.concat([end === 0 ? this.#pending : Buffer.alloc(0), bytes.subarray(end)])
    const isLong = unfinished.length > LINE_BYTES_MAX
    this.#pending = unfinished.subarray(
      isLong ? findCharacterStart(unfinished, unfinished.length - 1) : 0,
    )
  }

  /** Returns the unfinished last line, if there is one. */
  flush(): string[] {
    const rest = this.#pending
    this.#pending = Buffer.alloc(0)
    return rest.length === 0 ? [] : [decodeLine(rest)]
  }
}

/**
 * Splits `bytes` into lines, leaving out an unfinished last line. Lines longer than `LINE_BYTES_MAX`
 * are split into several lines.
 */
export function splitLines(bytes: Buffer): OutputLine[] {
  const lines: OutputLine[] = []
  let rest = bytes
  while (rest.length > 0) {
    const newline = rest.subarray(0, LINE_BYTES_MAX + 1).indexOf(LF)
    const hasNewline = newline >= 0
    if (!hasNewline && rest.length <= LINE_BYTES_MAX) break
    const end = hasNewline ? newline : findCharacterStart(rest, LINE_BYTES_MAX)
    const next = hasNewline ? end + 1 : end
    lines.push({ text: decodeLine(rest.subarray(0, end)), bytes: next })
    rest = rest.subarray(next)
  }
  return lines
}

/** Returns the index of the first byte of the UTF-8 character that contains `bytes[index]`. */
function findCharacterStart(bytes: Buffer, index: number): number {
  // A UTF-8 character has up to four bytes. All except the first have the form 10xxxxxx.
  for (let back = 0; back < 4; back++)
    if (((bytes[index - back] as number) & 0xc0) !== 0x80) return index - back
  return index // invalid UTF-8
}

export function decodeLine(bytes: Buffer): string {
  const text = bytes.toString('utf8')
  return text.endsWith('\r') ? text.slice(0, -1) : text
}
