/** The disk of a host, as a deploy uses it. */
import { existsSync, lstatSync, readdirSync, rmSync, statfsSync } from 'node:fs'
import { dirname } from 'node:path'
import { formatBytes, run, succeeds, temporaryStorageOf } from '../../../base/tools/index.ts'

/** A deploy leaves this much free. On a disk that is nearly full, it leaves half, so a small repair still fits. */
const RESERVE = { bytes: 512 * 2 ** 20, bytesMin: 16 * 2 ** 20 }
/**
 * The ballast holds room for a deploy on a full disk, as in CockroachDB. It is a folder with one large file, and with
 * empty files for their inodes. `unpack.sh` knows its name, too.
 */
const BALLAST = { name: '.ballast', share: 0.05, bytesMax: 2 ** 30, inodesMax: 5_000 }
const FREE_INODES_MIN = 100
const WATCH_MS = 100
const RECENT_MS = 3_600_000

/** Keeps one deploy from taking the last free space. Databases and logs need it. */
export class Disk {
  readonly #folder: string
  readonly #subject: string
  readonly #ballast: string
  readonly #reserve: number
  #freed = { bytes: 0, inodes: 0 }

  /** @param folder has all applications. It may not exist yet */
  constructor(folder: string, subject = 'the release') {
    this.#subject = subject
    this.#folder = existsSync(folder) ? folder : dirname(folder)
    this.#ballast = `${folder}/${BALLAST.name}`
    this.#reserve = Math.max(RESERVE.bytesMin, Math.min(RESERVE.bytes, this.#free() / 2))
  }

  /** True if next to no space or no inodes are left. */
  get isFull(): boolean {
    const { files, ffree } = statfsSync(this.#folder)
    return this.#free() < RESERVE.bytesMin || (files > 0 && ffree < FREE_INODES_MIN)
  }

  /** Gives the ballast's room to this deploy, if less than that is free. */
  freeBallast(): void {
    const held = this.#held()
    if (this.#free() >= held.bytes && statfsSync(this.#folder).ffree >= held.inodes) return
    rmSync(this.#ballast, { recursive: true, force: true })
    this.#freed = held
  }

  /** Takes back what this deploy has freed. Beyond that, the ballast takes at most a quarter of the free room. */
  async fillBallast(): Promise<void> {
    if (temporaryStorageOf(this.#folder) === 'memory') return // the services need that
    const { blocks, bsize, files, ffree } = statfsSync(this.#folder)
    const held = this.#held()
    const wanted = (unit: 'bytes' | 'inodes', total: number, spare: number) => {
      const room = held[unit] + spare
      const most = Math.min(BALLAST[`${unit}Max`], total * BALLAST.share)
      return Math.floor(Math.min(most, room, Math.max(this.#freed[unit], room / 4)))
    }
    const bytes = wanted('bytes', blocks * bsize, this.#free() - RESERVE.bytesMin)
    const inodes = wanted('inodes', files, ffree - FREE_INODES_MIN)
    if (bytes <= held.bytes && inodes <= held.inodes) return
    const script =
      'mkdir -p "$0" && cd "$0" && seq 1 "$1" | xargs -r touch && fallocate --length "$2" large'
    // Some file systems cannot hold space. The deploy has succeeded anyway.
    await succeeds(['sh', '-c', script, this.#ballast, String(inodes), String(bytes)])
  }

  /** @throws if so many bytes do not fit */
  assertRoom(bytes: number): void {
    const free = this.#free()
    if (free - bytes < this.#reserve)
      throw this.#error(
        `needs ${formatBytes(bytes + this.#reserve)}, but only ${formatBytes(free)} is free`,
      )
  }

  /** Runs a step whose size nobody knows. Its signal aborts when the reserve is reached. */
  async watch<T>(signal: AbortSignal, step: (signal: AbortSignal) => Promise<T>): Promise<T> {
    const full = new AbortController()
    const check = () =>
      this.#free() < this.#reserve && full.abort(this.#error('needs more space than is available'))
    const timer = setInterval(check, WATCH_MS)
    try {
      check()
      return await step(AbortSignal.any([signal, full.signal]))
    } finally {
      clearInterval(timer)
    }
  }

  #held(): { bytes: number; inodes: number } {
    const bytes = (lstatSync(`${this.#ballast}/large`, { throwIfNoEntry: false })?.blocks ?? 0) * 512
    const names = existsSync(this.#ballast) ? readdirSync(this.#ballast) : []
    return { bytes, inodes: names.filter(name => name !== 'large').length }
  }

  #free(): number {
    const { bavail, bsize } = statfsSync(this.#folder)
    return bavail * bsize
  }

  #error(problem: string): Error {
    return new Error(
      `the disk is too full: ${this.#subject} ${problem} in ${this.#folder}. That includes a reserve of ${formatBytes(this.#reserve)} for the running services. Free some space, or send less data`,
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
