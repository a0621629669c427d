import { readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

/** A file that tells the next agent that this one announced its stop. Losing it only makes alerts come sooner. */
export class StopMarker {
  readonly #path: string

  constructor(stateDir: string) {
    this.#path = join(stateDir, 'stopped')
  }

  write(): void {
    try {
      writeFileSync(this.#path, '', { mode: 0o600 })
    } catch {} // the disk may be full
  }

  /** Deletes the file. @returns true if it existed */
  take(): boolean {
    try {
      rmSync(this.#path)
      return true
    } catch {
      return false
    }
  }
}

/** Returns how long the agent's main thread has waited for a CPU so far, in ms. It is 0 if the kernel doesn't say. */
export function readCpuWaitMs(): number {
  try {
    return Number(readFileSync('/proc/self/schedstat', 'utf8').split(' ')[1]) / 1e6 || 0
  } catch {
    return 0
  }
}
