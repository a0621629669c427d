import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { labelOf } from '../../application/index.ts'
import { messageOf } from '../../base/tools/index.ts'
import { Connection, ConnectionError } from './ssh.ts'

/** Owns the connections and the temporary files of one command. */
export class Session implements Disposable {
  /** A folder that only this user can enter. */
  readonly folder = mkdtempSync(join(tmpdir(), 'muster-'))
  /** The path of a socket has at most 104 bytes on macOS, whose own temporary folder has 50. */
  readonly #sockets = mkdtempSync('/tmp/muster-')
  readonly #open: Connection[] = []
  readonly #connectSeconds: number | undefined
  #count = 0

  constructor(connectSeconds?: number) {
    this.#connectSeconds = connectSeconds
  }

  /** Connects to one host. On a terminal, `ssh` may ask questions. @throws ConnectionError, ProgramError */
  async connect(destination: string, mayAsk = process.stdin.isTTY === true): Promise<Connection> {
    const connection = await Connection.open(
      destination,
      `${this.#sockets}/${this.#count++}`,
      mayAsk,
      this.#connectSeconds,
    )
    this.#open.push(connection)
    return connection
  }

  /** Connects to all hosts at once. On a terminal, it tries the others again one by one, so that `ssh` can ask. @returns them by label */
  async connectAll(destinations: readonly string[]): Promise<Map<string, Connection | Error>> {
    const attempt = (destination: string, mayAsk: boolean) =>
      this.connect(destination, mayAsk).catch((failure: unknown) => failure as Error)
    const results = await Promise.all(
      destinations.map(async host => [host, await attempt(host, false)] as const),
    )
    const all = new Map(results.map(([destination, result]) => [labelOf(destination), result]))
    for (const [destination, result] of results)
      if (
        process.stdin.isTTY &&
        result instanceof ConnectionError &&
        !/timed out|refused|resolve/.test(result.message)
      )
        all.set(labelOf(destination), await attempt(destination, true))
    return all
  }

  /** Connects to the first host that answers. @throws an error with the problem of each host */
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
    for (const path of [this.folder, this.#sockets]) rmSync(path, { recursive: true, force: true })
  }
}
