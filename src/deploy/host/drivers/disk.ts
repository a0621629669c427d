/** The disk of a host, as a deploy uses it. */
import { existsSync, lstatSync, readdirSync, rmSync, statfsSync } from 'node:fs'
import { dirname } from 'node:path'
import { formatBytes } from '../../../base/tools/index.ts'
import { run, succeeds } from '../../protocol/drivers/programs.ts'

/** A deploy leaves this much free. On a disk that is nearly full, it leaves half, so a small repair still fits. */
const RESERVE = { bytes: 512 * 2 ** 20, bytesMin: 16 * 2 ** 20 }
/** The ballast is a file that holds space for a deploy on a full disk, as in CockroachDB. `unpack.sh` knows its name, too. */
const BALLAST = { name: '.ballast', bytesMax: 2 ** 30, share: 0.05 }
const WATCH_MS = 100
const RECENT_MS = 3_600_000

/** Keeps one deploy from taking the last free space. Databases and logs need it. */
export class Disk {
  readonly #folder: string
  readonly #ballast: string
  readonly #reserve: number
  #freedBytes = 0

  /** @param folder has all applications. It may not exist yet */
  constructor(folder: string) {
    this.#folder = existsSync(folder) ? folder : dirname(folder)
    this.#ballast = `${folder}/${BALLAST.name}`
    this.#reserve = Math.max(RESERVE.bytesMin, Math.min(RESERVE.bytes, this.#free() / 2))
  }

  /** True if next to no space or no inodes are left. */
  get isFull(): boolean {
    const { files, ffree } = statfsSync(this.#folder)
    return this.#free() < RESERVE.bytesMin || ffree < files / 1_000
  }

  /** Gives the ballast's space to this deploy, if less than that is free. */
  freeBallast(): void {
    const bytes = this.#ballastBytes()
    if (this.#free() >= bytes) return
    rmSync(this.#ballast, { force: true })
    this.#freedBytes = bytes
  }

  /** Takes back what this deploy has freed. Beyond that, the ballast grows only on a disk with room. */
  async fillBallast(): Promise<void> {
    const { blocks, bsize } = statfsSync(this.#folder)
    const wanted = Math.min(BALLAST.bytesMax, blocks * bsize * BALLAST.share)
    const [held, free] = [this.#ballastBytes(), this.#free()]
    const bytes = Math.min(
      wanted,
      Math.max(this.#freedBytes, (held + free) / 4),
      held + free - RESERVE.bytesMin,
    )
    // Some file systems cannot hold space. The deploy has succeeded anyway.
    if (bytes > held)
      await succeeds(['fallocate', '--length', String(Math.floor(bytes)), this.#ballast])
  }

  /** @throws if so many bytes do not fit */
  assertRoom(bytes: number): void {
    const free = this.#free()
    if (free - bytes < this.#reserve)
      throw this.#error(
        `needs ${formatBytes(bytes + this.#reserve)}, but ${formatBytes(free)} are free`,
      )
  }

  /** Runs a step whose size nobody knows. Its signal aborts when the reserve is reached. */
  async watch<T>(signal: AbortSignal, step: (signal: AbortSignal) => Promise<T>): Promise<T> {
    const full = new AbortController()
    const check = () =>
      this.#free() < this.#reserve && full.abort(this.#error('needs more than is free'))
    const timer = setInterval(check, WATCH_MS)
    try {
      check()
      return await step(AbortSignal.any([signal, full.signal]))
    } finally {
      clearInterval(timer)
    }
  }

  #ballastBytes(): number {
    return (lstatSync(this.#ballast, { throwIfNoEntry: false })?.blocks ?? 0) * 512
  }

  #free(): number {
    const { bavail, bsize } = statfsSync(this.#folder)
    return bavail * bsize
  }

  #error(problem: string): Error {
    return new Error(
      `the disk is too full: the release ${problem} in ${this.#folder}. That includes a reserve of ${formatBytes(this.#reserve)} for what runs there. Free some space, or send less`,
    )
  }
}

export async function remove(...paths: readonly string[]): Promise<void> {
  await run(['rm', '-rf', '--one-file-system', '--', ...paths])
}

export function newestFirst(folder: string): string[] {
  const names = existsSync(folder) ? readdirSync(folder) : []
  return names.sort((a, b) => changedAtMs(`${folder}/${b}`) - changedAtMs(`${folder}/${a}`))
}

/** True if it was made within the last hour. Another deploy may still work with it. */
export function isRecent(path: string): boolean {
  return Date.now() < changedAtMs(path) + RECENT_MS
}

function changedAtMs(path: string): number {
  return lstatSync(path, { throwIfNoEntry: false })?.mtimeMs ?? 0
}
