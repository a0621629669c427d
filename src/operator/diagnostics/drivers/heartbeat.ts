/** A killed agent writes no last record. So each agent keeps the time of two files, and the next one reads it. */
import { stat, utimes, writeFile } from 'node:fs/promises'
import { join } from 'node:path'

const NAME = 'alive'
/** The disk is written seldom. Its file counts only after a boot, which empties `run_dir`. */
const DISK_PAUSE_MS = 60_000

export class Heartbeat {
  readonly #inMemory: string
  readonly #onDisk: string
  #diskAtMs = 0

  constructor({ run_dir, state_dir }: { readonly run_dir: string; readonly state_dir: string }) {
    this.#inMemory = join(run_dir, NAME)
    this.#onDisk = join(state_dir, NAME)
  }

  /** Returns the wall clock time of the last beat of any agent. 0 if there was none. */
  async read(): Promise<number> {
    const timeOf = async (path: string) => (await stat(path).catch(() => undefined))?.mtimeMs ?? 0
    return Math.round(Math.max(await timeOf(this.#inMemory), await timeOf(this.#onDisk)))
  }

  /** Never throws. Without the files, the next agent takes the time of the event log's last record. */
  async beat(atMs: number): Promise<void> {
    await touch(this.#inMemory, atMs)
    if (Math.abs(atMs - this.#diskAtMs) < DISK_PAUSE_MS) return
    this.#diskAtMs = atMs
    await touch(this.#onDisk, atMs)
  }
}

async function touch(path: string, atMs: number): Promise<void> {
  await utimes(path, atMs / 1_000, atMs / 1_000)
    .catch(() => writeFile(path, '', { mode: 0o600 }))
    .catch(() => undefined)
}
