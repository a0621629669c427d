import { readFile } from 'node:fs/promises'
import type { Clock } from '../../../base/tools/index.ts'

const CHECK_SPACING_MS = 5_000
/**
 * After this many reloads in a row whose new worker already has a deleted library, reloading evidently
 * doesn't help. One such reload can be a coincidence during an upgrade.
 */
const FUTILE_RELOADS_MAX = 2
/** A line of `/proc/PID/maps` for the code of a shared library whose file was deleted or replaced. */
const DELETED_LIBRARY = /^\S+ ..x. \S+ \S+ \d+ +(\/(?!memfd:).*\.so(?:\.[^/\n]*)?) \(deleted\)$/gm

/**
 * Notices when HAProxy's worker runs the code of a library that has since been replaced, for example by
 * a security update of OpenSSL. A reload loads the new library, because the master executes itself again.
 */
export class ReplacedLibraries {
  readonly #clock: Clock
  readonly #readMaps: (pid: number) => Promise<string>
  #last: { workerPid: number; paths: string; isSettled: boolean; atMs: number } | undefined
  #futileReloads = 0

  constructor(clock: Clock, readMaps: (pid: number) => Promise<string> = readProcessMaps) {
    this.#clock = clock
    this.#readMaps = readMaps
  }

  /**
   * Returns true once two checks in a row have found the same replaced libraries. Waiting for the second
   * check lets an upgrade finish replacing libraries that belong together, and saves reloads.
   */
  async needReload(workerPid: number): Promise<boolean> {
    if (this.#futileReloads >= FUTILE_RELOADS_MAX) return false
    const atMs = this.#clock.nowMs()
    const last = this.#last?.workerPid === workerPid ? this.#last : undefined
    if (last !== undefined && atMs < last.atMs + CHECK_SPACING_MS) return last.isSettled
    const paths = await this.#listPaths(workerPid)
    this.#last = { workerPid, paths, isSettled: paths !== '' && paths === last?.paths, atMs }
    return this.#last.isSettled
  }

  /** Call this after each successful reload, with the PID of the new worker. */
  async recordReload(workerPid: number): Promise<void> {
    this.#futileReloads = (await this.#listPaths(workerPid)) === '' ? 0 : this.#futileReloads + 1
  }

  /** Returns the paths of the worker's replaced libraries, one on each line. */
  async #listPaths(workerPid: number): Promise<string> {
    const maps = await this.#readMaps(workerPid)
    return [...maps.matchAll(DELETED_LIBRARY)].map(([, path]) => path).join('\n')
  }
}

/** Returns an empty string if the process has exited, or if the agent isn't allowed to inspect it. */
function readProcessMaps(pid: number): Promise<string> {
  return readFile(`/proc/${pid}/maps`, 'utf8').catch(() => '')
}
