/** Manages the disk space that a deploy uses on a host. */
import { existsSync, lstatSync, readdirSync, rmSync, statfsSync } from 'node:fs'
import { dirname } from 'node:path'
import { formatBytes, run, commandSucceeds, detectTemporaryStorage } from '../../../base/tools/index.ts'

/**
 * The space that a deploy must leave free. On a nearly full disk, the reserve shrinks to half of the
 * free space, but not below `bytesMin`, so that a small fix can still be deployed.
 */
const RESERVE = { bytes: 512 * 2 ** 20, bytesMin: 16 * 2 ** 20 }
/**
 * The ballast reserves space that a deploy can free up when the disk is full, as in CockroachDB. It is
 * a directory with one large file, plus empty files that reserve inodes. `unpack.sh` also refers to it
 * by name.
 */
const BALLAST = { name: '.ballast', share: 0.05, bytesMax: 2 ** 30, inodesMax: 5_000 }
const FREE_INODES_MIN = 100
const WATCH_INTERVAL_MS = 100
const RECENT_MS = 3_600_000

/** Prevents a deploy from using up the last free disk space, which databases and logs need. */
export class Disk {
  readonly #directory: string
  readonly #subject: string
  readonly #ballast: string
  readonly #reserveBytes: number
  #freed = { bytes: 0, inodes: 0 }

  /**
   * @param directory The directory that contains all applications. It doesn't have to exist yet.
   * @param subject Names the data that is being written, for error messages.
   */
  constructor(directory: string, subject = 'the release') {
    this.#subject = subject
    this.#directory = existsSync(directory) ? directory : dirname(directory)
    this.#ballast = `${directory}/${BALLAST.name}`
    this.#reserveBytes = Math.max(RESERVE.bytesMin, Math.min(RESERVE.bytes, this.#readFreeBytes() / 2))
  }

  /** True if the disk is almost out of space or inodes. */
  get isFull(): boolean {
    const { files, ffree } = statfsSync(this.#directory)
    return this.#readFreeBytes() < RESERVE.bytesMin || (files > 0 && ffree < FREE_INODES_MIN)
  }

  /**
   * Deletes the ballast, a set of placeholder files that reserve disk space, to make room for this
   * deploy. This only happens if the disk has less free space or fewer free inodes than the ballast
   * occupies.
   */
  freeBallast(): void {
    const held = this.#measureBallast()
    if (this.#readFreeBytes() >= held.bytes && statfsSync(this.#directory).ffree >= held.inodes) return
    rmSync(this.#ballast, { recursive: true, force: true })
    this.#freed = held
  }

  /**
   * Creates or grows the ballast, a set of placeholder files that reserve disk space. The ballast
   * normally takes at most a quarter of the available space. If this deploy deleted a larger ballast,
   * the new ballast may be as large as the deleted one.
   */
  async fillBallast(): Promise<void> {
    // Don't create the placeholder files on a file system that is stored in memory, because they would
    // take memory that the services need.
    if (detectTemporaryStorage(this.#directory) === 'memory') return
    const { blocks, bsize, files, ffree } = statfsSync(this.#directory)
    const held = this.#measureBallast()
    const wanted = (unit: 'bytes' | 'inodes', total: number, spare: number) => {
      const room = held[unit] + spare
      const most = Math.min(BALLAST[`${unit}Max`], total * BALLAST.share)
      return Math.floor(Math.min(most, room, Math.max(this.#freed[unit], room / 4)))
    }
    const bytes = wanted('bytes', blocks * bsize, this.#readFreeBytes() - RESERVE.bytesMin)
    const inodes = wanted('inodes', files, ffree - FREE_INODES_MIN)
    if (bytes <= held.bytes && inodes <= held.inodes) return
    const script =
      'mkdir -p "$0" && cd "$0" && seq 1 "$1" | xargs -r touch && fallocate --length "$2" large'
    // Ignore a failure, because some file systems can't preallocate space, and the deploy has already
    // succeeded.
    await commandSucceeds(['sh', '-c', script, this.#ballast, String(inodes), String(bytes)])
  }

  /** Returns true if writing this many bytes would leave the reserve free. */
  hasRoomFor(bytes: number): boolean {
    return this.#readFreeBytes() - bytes >= this.#reserveBytes
  }

  /** Throws unless `hasRoomFor` returns true. */
  assertFreeSpace(bytes: number): void {
    const free = this.#readFreeBytes()
    if (!this.hasRoomFor(bytes))
      throw this.#createDiskFullError(
        `needs ${formatBytes(bytes + this.#reserveBytes)}, but only ${formatBytes(free)} is free`,
      )
  }

  /**
   * Runs a step that writes an unknown amount of data, and aborts the step's signal if the free space
   * drops below the reserve.
   */
  async runWithSpaceCheck<T>(
    signal: AbortSignal,
    step: (signal: AbortSignal) => Promise<T>,
  ): Promise<T> {
    const full = new AbortController()
    const check = () =>
      this.#readFreeBytes() < this.#reserveBytes &&
      full.abort(this.#createDiskFullError('needs more space than is available'))
    const timer = setInterval(check, WATCH_INTERVAL_MS)
    try {
      check()
      return await step(AbortSignal.any([signal, full.signal]))
    } finally {
      clearInterval(timer)
    }
  }

  #measureBallast(): { bytes: number; inodes: number } {
    const bytes = (lstatSync(`${this.#ballast}/large`, { throwIfNoEntry: false })?.blocks ?? 0) * 512
    const names = existsSync(this.#ballast) ? readdirSync(this.#ballast) : []
    return { bytes, inodes: names.filter(name => name !== 'large').length }
  }

  #readFreeBytes(): number {
    const { bavail, bsize } = statfsSync(this.#directory)
    return bavail * bsize
  }

  #createDiskFullError(problem: string): Error {
    return new Error(
      `the disk is too full: ${this.#subject} ${problem} in ${this.#directory}. That includes a reserve of ${formatBytes(this.#reserveBytes)} for the running services. Free some space, or send less data`,
    )
  }
}

export async function removeRecursively(...paths: readonly string[]): Promise<void> {
  await run(['rm', '-rf', '--one-file-system', '--', ...paths])
}

/**
 * Returns the names of a directory's entries, the most recently modified first. Returns an empty list
 * if the directory doesn't exist.
 */
export function listEntriesNewestFirst(directory: string): string[] {
  const names = existsSync(directory) ? readdirSync(directory) : []
  return names.sort((a, b) => changedAtMs(`${directory}/${b}`) - changedAtMs(`${directory}/${a}`))
}

/**
 * Returns true if the path was modified within the last hour, in which case another deploy may still be
 * using it.
 */
export function isRecentlyModified(path: string): boolean {
  return Date.now() < changedAtMs(path) + RECENT_MS
}

function changedAtMs(path: string): number {
  return lstatSync(path, { throwIfNoEntry: false })?.mtimeMs ?? 0
}
