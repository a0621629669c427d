/**
 * Records when the agent was last running, because an agent that is killed can't write a final record.
 * The agent regularly updates the modification time of two files, and the next agent reads these times.
 */
import { stat, utimes, writeFile } from 'node:fs/promises'
import { join } from 'node:path'

const NAME = 'alive'
/**
 * The interval between updates of the heartbeat file in `state_dir`. Only this file survives a reboot,
 * because `run_dir` is emptied. After a reboot, the time of the last heartbeat can therefore be too
 * early by up to this interval.
 */
const DISK_PAUSE_MS = 10_000

export class Heartbeat {
  readonly #inMemory: string
  readonly #onDisk: string
  #diskAtMs = 0

  constructor({ run_dir, state_dir }: { readonly run_dir: string; readonly state_dir: string }) {
    this.#inMemory = join(run_dir, NAME)
    this.#onDisk = join(state_dir, NAME)
  }

  /**
   * Returns the wall clock time of the last heartbeat of any agent on this host, or 0 if there was
   * none.
   */
  async read(): Promise<number> {
    const readModifiedMs = async (path: string) =>
      (await stat(path).catch(() => undefined))?.mtimeMs ?? 0
    return Math.round(
      Math.max(await readModifiedMs(this.#inMemory), await readModifiedMs(this.#onDisk)),
    )
  }

  /** Returns true if the host has rebooted since the last heartbeat. */
  async hasHostRebooted(): Promise<boolean> {
    return (await stat(this.#inMemory).catch(() => undefined)) === undefined
  }

  /**
   * Records that the agent is running at `atMs`. This method never throws. If the files can't be
   * written, the next agent falls back to the time of the last alert in the event log.
   */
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
