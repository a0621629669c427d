import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout } from 'node:timers/promises'
import { toHostLabel } from '../../application/index.ts'
import { backoffMs, JobQueue, messageOf } from '../../base/tools/index.ts'
import { Connection, ConnectionError } from './ssh.ts'

/**
 * How many logins run at the same time. Each one is also a login at the bastion host, and sshd by default
 * starts to drop connections when 10 of them aren't authenticated yet (`MaxStartups`).
 */
const LOGINS_MAX = 8
/** Other clients count towards `MaxStartups` too, so a login can still be dropped. */
const RETRY = { minMs: 250, maxMs: 1_000, countMax: 3 }
/** How `ssh` reports a dropped login. Newer versions don't print the line about the identification. */
const DROPPED = /_exchange_identification: |^Connection (closed|reset) by /m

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
  readonly #logins = new JobQueue(LOGINS_MAX)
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
    const result = (await this.#connectWithRetries([destination], mayPrompt)).get(destination)
    if (result instanceof Connection) return result
    throw result as Error
  }

  /**
   * Connects to all hosts, several at a time and without prompting. On a terminal, it then retries failed
   * hosts one at a time, so that `ssh` can prompt the user.
   * @returns The connection or the error for each host, keyed by label.
   */
  async connectAll(destinations: readonly string[]): Promise<Map<string, Connection | Error>> {
    const results = [...(await this.#connectWithRetries(destinations, false))]
    const all = new Map(results.map(([destination, result]) => [toHostLabel(destination), result]))
    for (const [destination, result] of results)
      if (
        process.stdin.isTTY &&
        result instanceof ConnectionError &&
        !/timed out|refused|resolve/.test(result.message)
      )
        all.set(toHostLabel(destination), await this.#logIn(destination, true))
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

  /** Returns the connection or the error for each destination. */
  async #connectWithRetries(
    destinations: readonly string[],
    mayPrompt: boolean,
  ): Promise<Map<string, Connection | Error>> {
    const results = new Map<string, Connection | Error>()
    for (let due = destinations, retries = 0; ; retries++) {
      const attempts = due.map(async host => [host, await this.#logIn(host, mayPrompt)] as const)
      for (const [destination, result] of await Promise.all(attempts)) results.set(destination, result)
      due = due.filter(destination => wasDropped(results.get(destination)))
      if (due.length === 0 || retries >= this.#chooseRetryLimit()) return results
      await setTimeout(backoffMs(RETRY, retries))
    }
  }

  /**
   * With `ControlPersist`, `ssh` discards the errors of the bastion host's login, so a refused key looks
   * like a dropped login. Repeating that could get the user's address banned (`PerSourcePenalties`,
   * fail2ban). Until some login has succeeded, there is therefore only one more attempt, and on a terminal
   * that attempt is left to `connectAll` or to the user.
   */
  #chooseRetryLimit(): number {
    if (this.#open.length > 0) return RETRY.countMax
    return process.stdin.isTTY ? 0 : 1
  }

  /** @param mayPrompt True to let `ssh` prompt the user. */
  async #logIn(destination: string, mayPrompt: boolean): Promise<Connection | Error> {
    const socket = `${this.#socketDirectory}/${this.#count++}`
    try {
      const connection = await this.#logins.run(() =>
        Connection.open(destination, socket, mayPrompt, this.#connectSeconds),
      )
      this.#open.push(connection)
      return connection
    } catch (failure) {
      return failure as Error
    }
  }
}

function wasDropped(result: Connection | Error | undefined): boolean {
  return result instanceof ConnectionError && DROPPED.test(result.message)
}
