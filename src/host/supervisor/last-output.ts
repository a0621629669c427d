import { stripVTControlCharacters } from 'node:util'
import { hideValues } from '../../base/tools/index.ts'
import { findLoggedError } from './failure.ts'

/** The most characters that are kept. They are enough for a Java exception with many causes. */
const CHARS_MAX = 64 * 1024
/**
 * The most lines that are kept. The limit is needed because `shift` copies a very long array. With
 * 65,536 empty lines, that blocked the agent for seconds.
 */
const LINES_MAX = 4_000

/** The last lines that one instance has written, without colours and secrets. */
export class LastOutput {
  readonly #lines: string[] = []
  #chars = 0
  /** The result of the last search. Each status report asks, and most services have not written since. */
  #searched: { readonly error: string | undefined } | undefined

  get lines(): readonly string[] {
    return this.#lines
  }

  readonly findLoggedError = (): string | undefined =>
    (this.#searched ??= { error: findLoggedError(this.#lines) }).error

  add(written: string, secrets?: readonly string[]): void {
    const plain = written.includes('\x1b') ? stripVTControlCharacters(written) : written
    const line = hideValues(plain, secrets)
    this.#searched = undefined
    this.#lines.push(line)
    this.#chars += line.length + 1
    while (this.#chars > CHARS_MAX || this.#lines.length > LINES_MAX)
      this.#chars -= (this.#lines.shift()?.length ?? 0) + 1
  }

  clear(): void {
    this.#searched = undefined
    this.#lines.length = 0
    this.#chars = 0
  }
}
