import { type Clock, type Log, messageOf } from '../../../base/tools/index.ts'
import type { HaproxyControl } from '../drivers/haproxy-control.ts'
import { RuntimeSocketError } from '../config/errors.ts'

/**
 * The delay between checks of the configuration file. Each check runs `haproxy -c`, which takes 30 ms.
 */
const CHECK_SPACING_MS = 2_000

/** Returns true if an error means that no process is listening on HAProxy's socket. */
export function isHaproxyNotRunningError(failure: unknown): boolean {
  if (!(failure instanceof RuntimeSocketError)) return false
  const code = (failure.cause as NodeJS.ErrnoException | undefined)?.code
  return code === 'ECONNREFUSED' || code === 'ENOENT'
}

/**
 * Replaces HAProxy's configuration file if HAProxy is down and cannot start with it. A file that
 * someone else edited is checked immediately, but a file that Muster wrote is only checked if HAProxy
 * takes too long to start.
 */
export class FileRepair {
  readonly #control: HaproxyControl
  readonly #clock: Clock
  readonly #log: Log
  #nextCheckMs = 0
  #refusal: string | undefined

  constructor(control: HaproxyControl, clock: Clock, log: Log) {
    this.#control = control
    this.#clock = clock
    this.#log = log
  }

  /** Resets the repair state. Call this once HAProxy is running again. */
  reset(): void {
    this.#nextCheckMs = 0
    this.#refusal = undefined
  }

  /**
   * Checks HAProxy's configuration file, and replaces it if HAProxy cannot start with it.
   * @param isStartOverdue True if HAProxy has been down for longer than a start takes.
   * @param renderFile Renders a new configuration file for all known servers.
   * @returns An error message if HAProxy accepts none of the candidate files, or undefined if HAProxy
   *   may be able to start.
   */
  async repair(isStartOverdue: boolean, renderFile: () => string): Promise<string | undefined> {
    const nowMs = this.#clock.nowMs()
    const ownFile = this.#control.fileText
    const fileOnDisk = await this.#control.readConfigFile()
    const isEdited = fileOnDisk !== undefined && fileOnDisk !== ownFile
    if ((!isStartOverdue && !isEdited) || nowMs < this.#nextCheckMs) return this.#refusal
    this.#nextCheckMs = nowMs + CHECK_SPACING_MS
    // If HAProxy has already failed to start with an edited file, don't try that file again, even if
    // `haproxy -c` would accept it.
    const candidates = isEdited && isStartOverdue ? [] : [() => fileOnDisk]
    this.#refusal = await this.#installFirstAcceptedFile(
      [...candidates, () => ownFile, renderFile],
      fileOnDisk,
    )
    return this.#refusal
  }

  /**
   * Tries `files` in order, and writes the first one that HAProxy accepts.
   * @param files Functions that return the contents of each candidate file. If one throws, the next one
   *   is tried.
   */
  async #installFirstAcceptedFile(
    files: readonly (() => string | undefined)[],
    fileOnDisk: string | undefined,
  ) {
    let lastRefusal = 'HAProxy has no usable configuration file'
    for (const file of files) {
      try {
        const text = file()
        if (text === undefined) continue
        const refusal = await this.#control.findConfigError(text)
        if (refusal !== undefined) {
          lastRefusal = refusal
          continue
        }
        if (text === fileOnDisk) return undefined
        if (fileOnDisk !== undefined && fileOnDisk !== this.#control.fileText)
          await this.#control.saveEditedFile(fileOnDisk)
        await this.#control.installConfig(text)
        this.#log.error(
          { refused: lastRefusal },
          'HAProxy could not start with its configuration file, so Muster replaced the file',
        )
        return undefined
      } catch (failure) {
        lastRefusal = messageOf(failure)
      }
    }
    return lastRefusal
  }
}
