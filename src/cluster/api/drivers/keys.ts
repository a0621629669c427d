import { createHash, randomBytes } from 'node:crypto'
import * as z from 'zod'
import { type Clock, type Log, messageOf, StateFile } from '../../../base/tools/index.ts'
import { isMachineClientRole, ROLES } from '../responses/constants.ts'
import type { KeyReport, Role } from '../responses/index.ts'

/** An entry in the file of API keys. */
type StoredKey = Omit<KeyReport, 'id'> & { readonly hash: string }
export type KeyWithSecret = KeyReport & { readonly secret: string }

const HOUR_MS = 3_600_000
const CODE_MS = 10 * 60_000
const KEY_MS = {
  operator: 8 * HOUR_MS,
  viewer: 30 * 24 * HOUR_MS,
  metrics: undefined,
  traefik: undefined,
}
/**
 * The maximum number of entries for each combination of kind (one-time code or API key) and role. With
 * a single shared limit, creating many dashboard links could evict the key that Prometheus uses.
 */
const KEYS_MAX = 100

/**
 * The schema of a stored key. Keys for programs (Prometheus and Traefik) never expire, and all other
 * keys must have `untilMs`.
 */
export const StoredKey = z
  .object({
    hash: z.string(),
    kind: z.enum(['code', 'key']),
    role: z.enum(ROLES),
    user: z.string(),
    untilMs: z.number().optional(),
  })
  .refine(({ role, untilMs }) => isMachineClientRole(role) === (untilMs === undefined))
/**
 * The schema of the file of API keys. Invalid entries are skipped, so that one damaged entry doesn't
 * invalidate the other keys.
 */
const StoredKeys = z
  .array(z.unknown())
  .transform(entries => entries.flatMap(entry => StoredKey.safeParse(entry).data ?? []))

/**
 * Stores the API keys of this host, and the one-time codes of its dashboard links. Only their hashes are
 * kept.
 */
export class Keys {
  readonly #file: StateFile<readonly StoredKey[]>
  readonly #clock: Clock
  readonly #log: Log
  #keys: readonly StoredKey[] = []
  #savedKeys: readonly StoredKey[] = []

  constructor(path: string, { clock, log }: { readonly clock: Clock; readonly log: Log }) {
    this.#file = new StateFile(path, StoredKeys)
    this.#clock = clock
    this.#log = log
  }

  /**
   * True if the file contains the current keys. After a failed write it is false, and new keys are lost
   * when this agent exits.
   */
  get isSaved(): boolean {
    return this.#keys === this.#savedKeys
  }

  /** Loads the saved keys. Never throws: a damaged file is treated as empty. */
  async load(): Promise<void> {
    try {
      this.#keys = (await this.#file.read()) ?? []
    } catch (failure) {
      const text = "cannot read the dashboard's keys; to get new ones, run: muster dashboard"
      this.#log.warn({ reason: messageOf(failure) }, text)
    }
    this.#savedKeys = this.#keys
  }

  /**
   * Creates the one-time code for a dashboard link. For the roles `metrics` and `traefik`, it creates
   * an API key instead.
   */
  add(role: Role, user: string): Promise<KeyWithSecret> {
    return this.#add(isMachineClientRole(role) ? 'key' : 'code', role, user)
  }

  /**
   * Exchanges a one-time code for an API key.
   * @returns undefined if the code is unknown, expired or already used
   */
  async exchangeCodeForKey(code: string): Promise<KeyWithSecret | undefined> {
    const found = this.#find('code', code)
    if (found === undefined) return undefined
    // Remove it before any `await`, so that two requests can't both use it.
    this.#keys = this.#keys.filter(key => key !== found)
    return await this.#add('key', found.role, found.user)
  }

  /**
   * Looks up an API key by its secret.
   * @returns undefined if the key is unknown, expired or revoked
   */
  find(secret: string): KeyReport | undefined {
    const found = this.#find('key', secret)
    return found && toKeyReport(found)
  }

  list(): KeyReport[] {
    return this.#filterUnexpired(this.#keys).map(toKeyReport)
  }

  /**
   * Revokes keys and one-time codes, and returns those that it revoked.
   * @param idOrUser a key's ID, a user name, or `all`
   */
  async revoke(idOrUser: string): Promise<KeyReport[]> {
    const matches = ({ id, user }: KeyReport) => [id, user, 'all'].includes(idOrUser)
    const revoked = this.list().filter(matches)
    await this.#replaceAndSave(this.#keys.filter(key => !matches(toKeyReport(key))))
    return revoked
  }

  /**
   * Finds the key or code that matches a secret. Compares hashes, so the timing reveals nothing about
   * stored secrets.
   */
  #find(kind: KeyReport['kind'], secret: string): StoredKey | undefined {
    const hash = hashSecret(secret)
    return this.#filterUnexpired(this.#keys).find(key => key.hash === hash && key.kind === kind)
  }

  #filterUnexpired(keys: readonly StoredKey[]): StoredKey[] {
    const nowMs = this.#clock.wallMs()
    return keys.filter(({ untilMs = Infinity }) => nowMs < untilMs)
  }

  async #add(kind: KeyReport['kind'], role: Role, user: string): Promise<KeyWithSecret> {
    const secret = randomBytes(16).toString('hex')
    const lifeMs = kind === 'code' ? CODE_MS : KEY_MS[role]
    const untilMs = lifeMs === undefined ? undefined : this.#clock.wallMs() + lifeMs
    const added = { hash: hashSecret(secret), kind, role, user, untilMs }
    const all = [...this.#filterUnexpired(this.#keys), added]
    const evicted = all.filter(key => key.kind === kind && key.role === role).slice(0, -KEYS_MAX)
    await this.#replaceAndSave(all.filter(key => !evicted.includes(key)))
    return { ...toKeyReport(added), secret }
  }

  /**
   * Replaces the keys, and saves them. Never throws, because a full disk must not lock the operator
   * out.
   */
  async #replaceAndSave(keys: readonly StoredKey[]): Promise<void> {
    this.#keys = keys
    try {
      await this.#file.write(keys)
      this.#savedKeys = keys
    } catch (failure) {
      const text = "cannot save the dashboard's keys, so they only work until this agent exits"
      this.#log.warn({ reason: messageOf(failure) }, text)
      // Delete the outdated file, because the next agent would otherwise restore a revoked key or a
      // used code from it.
      if (this.#filterUnexpired(this.#savedKeys).some(key => !keys.includes(key)))
        await this.#file.deleteIfStale()
    }
  }
}

function hashSecret(secret: string): string {
  return createHash('sha256').update(secret).digest('hex')
}

function toKeyReport({ hash, kind, role, user, untilMs }: StoredKey): KeyReport {
  return { id: hash.slice(0, 8), kind, role, user, untilMs }
}
