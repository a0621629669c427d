/** The disk of a host, as a deploy uses it. */
import { existsSync, lstatSync, readdirSync, statfsSync } from 'node:fs'
import { formatBytes } from '../../../base/tools/index.ts'
import { run } from '../../protocol/drivers/programs.ts'

/** A deploy leaves this much free. On a disk that is nearly full, it leaves half, so a small repair still fits. */
const RESERVE = { bytes: 512 * 2 ** 20, bytesMin: 16 * 2 ** 20 }
const WATCH_MS = 100
const RECENT_MS = 3_600_000

/** Keeps one deploy from taking the last free space. Databases and logs need it. */
export class Disk {
  readonly #folder: string
  readonly #reserve: number

  constructor(folder: string) {
    this.#folder = folder
    this.#reserve = Math.max(RESERVE.bytesMin, Math.min(RESERVE.bytes, this.#free() / 2))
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
