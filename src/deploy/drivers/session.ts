import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { toHostLabel } from '../../application/index.ts'
import { messageOf } from '../../base/tools/index.ts'
import { Connection, ConnectionError } from './ssh.ts'

/** Owns the connections and the temporary files of one command. */
export class Session implements Disposable {
  /** A temporary directory that only the current user can access. */
  readonly directory = mkdtempSync(join(tmpdir(), 'muster-'))
  /**
   * The directory for SSH control sockets. It is in /tmp because macOS limits a socket's path to 104
   * bytes, and the path of its default temporary directory already takes 50.
   */
  readonly #socketDirectory = mkdtempSync('/tmp/muster-')
  readonly #open: Connection[] = []
  readonly #connectSeconds: number | undefined
  #count = 0

  constructor(connectSeconds?: number) {
    this.#connectSeconds = connectSeconds
  }

  /**
   * Connects to one host. If `mayPrompt` is true, which is the default on a terminal, `ssh` may prompt the
   * user.
   * @throws ConnectionError, ProgramError
   */
  async connect(destination: string, mayPrompt = process.stdin.isTTY === true): Promise<Connection> {
    const connection = await Connection.open(
      destination,
      `${this.#socketDirectory}/${this.#count++}`,
      mayPrompt,
      this.#connectSeconds,
    )
    this.#open.push(connection)
    return connection
  }

  /**
   * Connects to all hosts in parallel without prompting. On a terminal, it then retries failed hosts
   * one at a time, so that `ssh` can prompt the user.
   * @returns The connection or the error for each host, keyed by label.
   */
  async connectAll(destinations: readonly string[]): Promise<Map<string, Connection | Error>> {
    const attempt = (destination: string, mayPrompt: boolean) =>
      this.connect(destination, mayPrompt).catch((failure: unknown) => failure as Error)
    const results = await Promise.all(
      destinations.map(async host => [host, await attempt(host, false)] as const),
    )
    const all = new Map(results.map(([destination, result]) => [toHostLabel(destination), result]))
    for (const [destination, result] of results)
      if (
        process.stdin.isTTY &&
        result instanceof ConnectionError &&
        !/timed out|refused|resolve/.test(result.message)
      )
        all.set(toHostLabel(destination), await attempt(destination, true))
    return all
  }

  /**
   * Tries the hosts in order, and returns a connection to the first one that responds.
   * @param onSkip Called with the problem of each host that can't be reached.
   * @throws Error if no host responds.
   */
  async connectAny(
    destinations: readonly string[],
    onSkip: (problem: string) => void,
  ): Promise<Connection> {
    for (const destination of destinations)
      try {
        return await this.connect(destination)
      } catch (failure) {
        onSkip(`${destination}: ${messageOf(failure)}`)
      }
    throw new Error('no host answers')
  }

  [Symbol.dispose](): void {
    for (const connection of this.#open) connection[Symbol.dispose]()
    for (const path of [this.directory, this.#socketDirectory])
      rmSync(path, { recursive: true, force: true })
  }
}
