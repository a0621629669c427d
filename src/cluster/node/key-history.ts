/**
 * Detects whether the cluster key was rotated or replaced. During a rotation, the old and new keys are
 * briefly installed together. In a replacement, the operator writes a new key directly into the
 * configuration, usually because the old key was stolen.
 */
import { createHash } from 'node:crypto'
import { join } from 'node:path'
import * as z from 'zod'
import { type Clock, type Log, messageOf, type Scope, StateFile } from '../../base/tools/index.ts'

/**
 * How often the installed keys are compared with the saved hashes. Polling is necessary because the
 * keyring doesn't emit an event when it changes.
 */
const CHECK_MS = 1_000

export const KeyIds = z.array(z.string())

export class KeyHistory {
  readonly #file: StateFile<string[]>
  /** The key hashes that are saved in the state file. */
  #saved: readonly string[] = []

  constructor(stateDir: string) {
    this.#file = new StateFile(join(stateDir, 'cluster-key-ids.json'), KeyIds)
  }

  /**
   * Returns true if the cluster key was replaced, meaning that the previous agent had keys and none of
   * them is in `keys`. Never throws.
   */
  async wasKeyReplaced(keys: readonly Uint8Array[] = []): Promise<boolean> {
    this.#saved = (await this.#file.read().catch(() => undefined)) ?? []
    return this.#saved.length > 0 && !keys.some(key => this.#saved.includes(hashKey(key)))
  }

  /**
   * Saves the hashes of the installed keys now, and again whenever the keys change, until `scope` is
   * disposed.
   */
  async trackKeys(
    keys: () => readonly Uint8Array[],
    { clock, log }: { readonly clock: Clock; readonly log: Log },
    scope: Scope,
  ): Promise<void> {
    const save = async () => {
      const ids = keys().map(hashKey)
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

function hashKey(key: Uint8Array): string {
  return createHash('sha256').update('muster state').update(key).digest('hex').slice(0, 16)
}
