/**
 * Tells a rotation of the cluster key from a new key. In a rotation, the old and the new key are installed
 * together for a moment. A new key is written into the configuration, usually after a theft.
 */
import { createHash } from 'node:crypto'
import { join } from 'node:path'
import * as z from 'zod'
import { type Clock, type Log, messageOf, type Scope, StateFile } from '../../base/tools/index.ts'

/** How often the keys are compared with the file. The keyring has no event for a change. */
const CHECK_MS = 1_000

export class KeyHistory {
  readonly #file: StateFile<string[]>
  /** Hashes of the keys that the file has. */
  #saved: readonly string[] = []

  constructor(stateDir: string) {
    this.#file = new StateFile(join(stateDir, 'cluster-key-ids.json'), z.array(z.string()))
  }

  /** True if the previous agent had keys, and none of them is among `keys`. Never throws. */
  async isNew(keys: readonly Uint8Array[] = []): Promise<boolean> {
    this.#saved = (await this.#file.read().catch(() => undefined)) ?? []
    return this.#saved.length > 0 && !keys.some(key => this.#saved.includes(idOf(key)))
  }

  /** Saves hashes of the installed keys, now and after each change, until `scope` ends. */
  async follow(
    keys: () => readonly Uint8Array[],
    { clock, log }: { readonly clock: Clock; readonly log: Log },
    scope: Scope,
  ): Promise<void> {
    const save = async () => {
      const ids = keys().map(idOf)
      if (ids.join() === this.#saved.join()) return await this.#file.whenWritten()
      this.#saved = ids
      await this.#file.write(ids).catch((failure: unknown) => {
        const sentence =
          'cannot record which cluster keys are in use; the next agent may mistake a key rotation for a completely new key'
        log.warn({ reason: messageOf(failure) }, sentence)
      })
    }
    const check = () => {
      timer = clock.after(CHECK_MS, check)
      void save()
    }
    let timer = clock.after(CHECK_MS, check)
    scope.defer(() => {
      timer.cancel()
      return save()
    })
    await save()
  }
}

function idOf(key: Uint8Array): string {
  return createHash('sha256').update('muster state').update(key).digest('hex').slice(0, 16)
}
