/** Runs real programs as child processes of a test or benchmark. */
import { existsSync, readFileSync, statSync } from 'node:fs'
import { ChildProgram } from '../../src/sandbox/index.ts'
import { eventually, PermanentError } from './wait.ts'

/** Without a log file, this many characters of output are kept. */
const OUTPUT_MAX = 100_000
/** Error messages include this many characters from the end of the output. */
const SHOWN_MAX = 4_000

/** A child process whose output a test can read and wait for. */
export class TestProcess extends ChildProgram {
  /**
   * The log file that receives the output, and its size when the process started. If this is undefined,
   * the output is read through pipes instead.
   */
  readonly #log: { readonly path: string; readonly from: number } | undefined
  #heard = ''
  #hasEnded = false

  constructor(command: readonly string[], env: Readonly<Record<string, string>> = {}, log?: string) {
    const from = log !== undefined && existsSync(log) ? statSync(log).size : 0
    super(command, env, log)
    this.#log = log === undefined ? undefined : { path: log, from }
    for (const stream of [this.child.stdout, this.child.stderr])
      stream?.on('data', (text: Buffer) => this.#hear(text))
    void this.exited.then(() => (this.#hasEnded = true))
  }

  /** The output so far. Without a log file, only the end of a long output is kept. */
  get output(): string {
    return this.#log === undefined
      ? this.#heard
      : readFileSync(this.#log.path).toString('utf8', this.#log.from)
  }

  /**
   * Waits until the output contains this text or pattern, and returns the output.
   * @throws As soon as the process exits without having printed it.
   */
  async untilOutput(wanted: string | RegExp): Promise<string> {
    const isIn = (output: string) =>
      typeof wanted === 'string' ? output.includes(wanted) : wanted.test(output)
    const output = await eventually(
      () => this.output,
      text => isIn(text) || this.#hasEnded,
      20,
    )
    if (!isIn(output))
      throw new PermanentError(
        `the process has ended without "${wanted}":\n${output.slice(-SHOWN_MAX)}`,
      )
    return output
  }

  /**
   * @throws PermanentError if the process exited with an error. Being killed by a signal doesn't count,
   *   because tests send signals on purpose.
   */
  assertNotFailed(name: string): void {
    const status = this.child.exitCode ?? 0
    if (this.#hasEnded && status > 0 && status < 128)
      throw new PermanentError(
        `${name} has ended with status ${status}:\n${this.output.slice(-SHOWN_MAX)}`,
      )
  }

  #hear(text: Buffer): void {
    this.#heard = (this.#heard + text.toString()).slice(-OUTPUT_MAX)
  }
}
