import { readFile, rm } from 'node:fs/promises'
import {
  type Deps,
  hasCode,
  type Log,
  messageOf,
  type Timer,
  writeFileAtomic,
} from '../../../../base/tools/index.ts'
import { type Keyring, sameBytes } from '../../../memberlist/index.ts'
import { parseSecretJson } from './keyring-file.ts'

/**
 * The longest delay of the expiry timer. Timers stop while the machine is suspended, so a longer timer
 * could be hours late.
 */
const TIMER_MS_MAX = 60_000
const FILE_SUFFIX = '.retired'
/** A larger file is refused. A valid one has at most eight keys of about 100 characters. */
const FILE_CHARS_MAX = 16_384

interface RetiredKey {
  readonly key: Uint8Array
  /** When the key expires, in wall clock time, which is still valid after a restart. */
  readonly untilWallMs: number
}

/**
 * Removed keys that can still decrypt messages until their grace time ends
 * (docs/decisions/0009-key-grace.md). They are saved with their expiry times, so that a
 * restart neither drops a key nor extends its grace time.
 */
export class RetiredKeys {
  readonly #keyring: Keyring
  readonly #path: string | undefined
  readonly #graceMs: number
  readonly #deps: Omit<Deps, 'random'>
  #keys: readonly RetiredKey[] = []
  #timer: Timer | undefined
  /** The last queued write of the file. Writes run one after the other. */
  #lastWrite: Promise<void> = Promise.resolve()
  #isClosed = false

  /** @param keyringPath if undefined, a restart drops the retired keys */
  constructor(
    keyring: Keyring,
    keyringPath: string | undefined,
    graceMs: number,
    deps: Omit<Deps, 'random'>,
  ) {
    this.#keyring = keyring
    this.#path = keyringPath === undefined ? undefined : `${keyringPath}${FILE_SUFFIX}`
    this.#graceMs = graceMs
    this.#deps = deps
  }

  /** Loads the keys that were saved before a restart. Never throws: errors are logged. */
  async open(): Promise<void> {
    // Leaves out keys that an operator has put back into the keyring file.
    this.#keys = (await this.#read()).filter(({ key }) => !this.#keyring.has(key))
    for (const { key } of this.#keys) this.#keyring.retire(key)
    this.#expire()
    await this.#save()
  }

  /** Updates the retired keys after the keyring has changed. */
  async update(): Promise<void> {
    const untilWallMs = this.#deps.clock.wallMs() + this.#graceMs
    const previous = this.#keys
    this.#keys = this.#keyring.retired.map(
      key => previous.find(retired => sameBytes(retired.key, key)) ?? { key, untilWallMs },
    )
    const hasNewKey = this.#keys.some(key => !previous.includes(key))
    if (hasNewKey)
      this.#deps.log.info(
        { until: new Date(untilWallMs).toISOString() },
        'members that were offline can still join with the removed key',
      )
    this.#expire()
    await this.#save()
  }

  close(): void {
    this.#isClosed = true
    this.#timer?.cancel()
  }

  async #read(): Promise<RetiredKey[]> {
    if (this.#path === undefined) return []
    try {
      const text = await readFile(this.#path, 'utf8')
      if (text.length > FILE_CHARS_MAX)
        throw new RangeError(`it has more than ${FILE_CHARS_MAX} characters`)
      const list = parseSecretJson(text)
      if (!Array.isArray(list)) throw new TypeError('it is not a list')
      return list.map(parseRetiredKey)
    } catch (failure) {
      if (hasCode(failure, 'ENOENT')) return []
      const sentence =
        'cannot read the retired keys; members that missed a key rotation cannot rejoin by themselves'
      this.#deps.log.warn({ path: this.#path, reason: messageOf(failure) }, sentence)
      return []
    }
  }

  /** Saves the keys, and starts the timer for the next key that expires. */
  async #save(): Promise<void> {
    if (this.#isClosed) return
    this.#startTimer()
    const path = this.#path
    if (path === undefined) return
    this.#lastWrite = this.#lastWrite.then(() => this.#write(path))
    await this.#lastWrite
  }

  async #write(path: string): Promise<void> {
    const list = this.#keys.map(({ key, untilWallMs }) => ({
      key: Buffer.from(key).toString('base64'),
      until: new Date(untilWallMs).toISOString(),
    }))
    try {
      if (list.length === 0) await rm(path, { force: true })
      else await writeFileAtomic(path, JSON.stringify(list, undefined, 2), 0o600)
    } catch (failure) {
      const sentence = 'cannot save the retired keys; they are lost if the agent restarts'
      this.#deps.log.error({ path, reason: messageOf(failure) }, sentence)
    }
  }

  #expire(): void {
    const nowMs = this.#deps.clock.wallMs()
    const untilMaxMs = nowMs + this.#graceMs // no key may last longer, even if the clock was set back
    for (const { key, untilWallMs } of this.#keys)
      if (untilWallMs <= nowMs) this.#keyring.dropRetired(key)
    this.#keys = this.#keys
      .filter(({ untilWallMs }) => untilWallMs > nowMs)
      .map(({ key, untilWallMs }) => ({ key, untilWallMs: Math.min(untilWallMs, untilMaxMs) }))
  }

  #startTimer(): void {
    this.#timer?.cancel()
    if (this.#keys.length === 0) return
    const remainingMs = Math.min(...this.#keys.map(key => key.untilWallMs)) - this.#deps.clock.wallMs()
    this.#timer = this.#deps.clock.after(Math.min(TIMER_MS_MAX, Math.max(1, remainingMs)), () => {
      const previousCount = this.#keys.length
      this.#expire()
      if (this.#keys.length === previousCount) return this.#startTimer()
      this.#deps.log.info({ remaining: this.#keys.length }, 'a removed key has expired')
      void this.#save()
    })
  }
}

/** Deletes the file of retired keys. Never throws: errors are logged. */
export async function deleteRetiredKeys(keyringPath: string, log: Log): Promise<void> {
  const path = `${keyringPath}${FILE_SUFFIX}`
  try {
    await rm(path, { force: true })
  } catch (failure) {
    const sentence =
      'cannot delete the file of retired keys; the agent ignores it, but it still contains keys'
    log.warn({ path, reason: messageOf(failure) }, sentence)
  }
}

function parseRetiredKey(value: unknown): RetiredKey {
  const { key, until } = (value ?? {}) as { key?: unknown; until?: unknown }
  const untilWallMs = typeof until === 'string' ? Date.parse(until) : Number.NaN
  if (typeof key !== 'string' || !Number.isFinite(untilWallMs))
    throw new TypeError('an entry has no key or no expiry time')
  const bytes = new Uint8Array(Buffer.from(key, 'base64'))
  if (![16, 24, 32].includes(bytes.length))
    throw new TypeError('a key does not have 16, 24 or 32 bytes')
  return { key: bytes, untilWallMs }
}
