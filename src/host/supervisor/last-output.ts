import { stripVTControlCharacters } from 'node:util'
import { hideKnownSecrets } from '../../base/tools/index.ts'
import { findLoggedError } from './failure.ts'

/** The maximum number of characters to keep. This is enough for a Java exception with many causes. */
const CHARS_MAX = 64 * 1024
/**
 * The maximum number of lines to keep. Without this limit the array can grow so long that `shift`
 * copies it on every call, which blocked the agent for seconds with 65,536 empty lines.
 */
const LINES_MAX = 4_000

/** The most recent lines of an instance's output, with colors and secrets removed. */
export class LastOutput {
  readonly #lines: string[] = []
  #chars = 0
  /**
   * The cached result of `findLoggedError`. Every status report calls it, and most services have
   * written nothing since the previous report.
   */
  #cachedSearch: { readonly error: string | undefined } | undefined

  get lines(): readonly string[] {
    return this.#lines
  }

  readonly findLoggedError = (): string | undefined =>
    (this.#cachedSearch ??= { error: findLoggedError(this.#lines) }).error

  add(written: string, secrets?: readonly string[]): void {
    const plain = written.includes('\x1b') ? stripVTControlCharacters(written) : written
    const line = hideKnownSecrets(plain, secrets)
    this.#cachedSearch = undefined
    this.#lines.push(line)
    this.#chars += line.length + 1
    while (this.#chars > CHARS_MAX || this.#lines.length > LINES_MAX)
      this.#chars -= (this.#lines.shift()?.length ?? 0) + 1
  }

  clear(): void {
    this.#cachedSearch = undefined
    this.#lines.length = 0
    this.#chars = 0
  }
}
