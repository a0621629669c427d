import type { LogLine, LogSource, SourcePage } from './sink.ts'

const CHARACTERS_MAX = 2 ** 20

/**
 * An in-memory log for a single reader. It keeps each line until the reader asks for a later position.
 */
export class MemoryLog implements LogSource {
  readonly #lines: LogLine[] = []
  /** The position of the first line: the number of lines before it. */
  #begin = 0
  #characters = 0

  /**
   * Appends a line to the log.
   * @returns false if the line was dropped because more than 1 MiB is already waiting to be read
   */
  add(line: LogLine): boolean {
    if (this.#characters > CHARACTERS_MAX) return false
    this.#lines.push(line)
    this.#characters += line.text.length + 1
    return true
  }

  read(after: string): SourcePage {
    const end = this.#begin + this.#lines.length
    const passed = this.#lines.splice(0, Number(after) - this.#begin)
    this.#begin += passed.length
    for (const { text } of passed) this.#characters -= text.length + 1
    // Setting `more` makes the reader call again immediately, and that call frees the lines that it has
    // just read. The extra call is only worthwhile if the buffer is filling up.
    const more = this.#characters > CHARACTERS_MAX / 16
    return { lines: [...this.#lines], next: String(end), more }
  }
}
