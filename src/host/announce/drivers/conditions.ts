import { readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

/**
 * A marker file that an agent writes when it announces that its host is stopping. If the next agent
 * finds the file, it announces that the host is `starting`, which postpones alerts. Losing the file
 * therefore only causes alerts to be raised sooner.
 */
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

  /**
   * Deletes the marker file.
   * @returns true if the file existed
   */
  removeIfExists(): boolean {
    try {
      rmSync(this.#path)
      return true
    } catch {
      return false
    }
  }
}

/**
 * Returns the total time in milliseconds that the agent's main thread has spent waiting for a CPU, or 0
 * if the kernel doesn't report it.
 */
export function readCpuWaitMs(): number {
  try {
    return Number(readFileSync('/proc/self/schedstat', 'utf8').split(' ')[1]) / 1e6 || 0
  } catch {
    return 0
  }
}
