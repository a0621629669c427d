import { unwatchFile, watchFile } from 'node:fs'
import type { Clock } from '../../../base/tools/index.ts'

/**
 * Notices changes to a file's size, times, owner or inode, without running any JavaScript in between.
 * It polls, because the kernel's change notifications would miss a swapped symlink, a directory that is
 * created later, and all changes on a network disk.
 */
export class FileChanges implements Disposable {
  readonly #path: string
  readonly #clock: Clock
  #changed = Promise.withResolvers<void>()
  readonly #onChange = () => this.#changed.resolve()

  constructor(path: string, intervalMs: number, clock: Clock) {
    this.#path = path
    this.#clock = clock
    watchFile(path, { interval: intervalMs, persistent: false }, this.#onChange)
  }

  /** Resolves once the file has changed since the last wait, after `timeoutMs`, or on an abort. */
  async wait(timeoutMs: number, signal: AbortSignal): Promise<void> {
    if (signal.aborted) return
    const timer = this.#clock.after(timeoutMs, this.#onChange)
    signal.addEventListener('abort', this.#onChange)
    await this.#changed.promise
    signal.removeEventListener('abort', this.#onChange)
    timer.cancel()
    this.#changed = Promise.withResolvers()
  }

  [Symbol.dispose](): void {
    unwatchFile(this.#path, this.#onChange)
  }
}
