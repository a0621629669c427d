import { lstat, rename, rm, stat } from 'node:fs/promises'
import { join } from 'node:path'
import type * as z from 'zod'
import {
  hasCode,
  JobQueue,
  type Log,
  makeDirectory,
  readRegularFile,
  writeFileAtomic,
} from '../../../base/tools/index.ts'
import { attemptSchema } from '../shared-state.ts'
import type { HostState } from '../host-state.ts'
import { leafOf, readCertificate } from '../certificate.ts'
import { type Limits, limitsSchema, type SavedLimits } from '../limits.ts'

/** The queue of all writes in this process, so that an empty first file replaces no newer one. */
const writes = new JobQueue()
/** Matches a secret of at least 16 bytes in Base64. */
const SECRET = /^[A-Za-z0-9+/]{22,}=*$/
/** The files that are read or written at one time. On a busy host, 1,000 in a row would take minutes. */
const BATCH_SIZE = 50
const FILE_BYTES_MAX = 4 * 2 ** 20

/** The text of the account's map, and of each certificate by its path. */
export interface HaproxyTexts {
  readonly accountMap: string
  readonly pems: ReadonlyMap<string, string>
}

interface SavedFile {
  readonly text: string | undefined
  readonly stamp: string
}

/** The files in `<state_dir>/certificates`. Only the agent's user can read them. */
export class CertificateFiles {
  readonly #directory: string
  /** The last saved text of each file. Without it, each pass would read 1,000 files for 500 names. */
  readonly #saved = new Map<string, SavedFile>()

  constructor(stateDir: string) {
    this.#directory = join(stateDir, 'certificates')
  }

  /** The path of a map file for HAProxy. It maps the key `thumbprint` to the account's thumbprint. */
  get accountMap(): string {
    return join(this.#directory, 'account.map')
  }

  /** The path of the self-signed certificate for names that have no other one. */
  get placeholder(): string {
    return join(this.#directory, 'placeholder.pem')
  }

  /** The path of HAProxy's `crt-list`. It names the file of each certificate. */
  get list(): string {
    return join(this.#directory, 'ordered.list')
  }

  /** Returns `…/example.org.pem`, or `…/_.example.org.pem` for `*.example.org`. */
  pemPath(host: string): string {
    return this.#path(host, 'pem')
  }

  /**
   * Makes the files that HAProxy's configuration names, if they are missing or damaged.
   * @throws the system's error
   */
  async makeFirstFiles(log: Log): Promise<void> {
    await writes.run(async () => {
      await putAsideUnless(async path => (await stat(path)).isDirectory(), this.#directory, log)
      // Everybody could work out the account of an empty secret.
      await readGood(this.#secretPath, text => SECRET.exec(text) ?? undefined, log)
      for (const path of [this.accountMap, this.list])
        if ((await readGood(path, text => text, log)) === undefined) await this.#replace(path, '')
      if ((await readGood(this.placeholder, leafOf, log)) !== undefined) return
      const { makePlaceholder } = await import('./placeholder.ts')
      await this.#replace(this.placeholder, await makePlaceholder())
    })
  }

  /** Reads what is saved about hosts. A damaged file counts as missing. @throws the system's error */
  read(hosts: readonly string[], log: Log) {
    return inBatches(hosts, async host => {
      const [pemPath, attemptPath] = [this.pemPath(host), this.#attemptPath(host)]
      const stamp = await stampOf(pemPath)
      const certificate = await readGood(pemPath, text => readCertificate(host, text), log)
      if (certificate !== undefined) this.#saved.set(pemPath, { text: certificate.pem, stamp })
      return { host, certificate, attempt: await readGood(attemptPath, jsonOf(attemptSchema), log) }
    })
  }

  /** @throws the system's error */
  readLimits(log: Log): Promise<SavedLimits | undefined> {
    return readGood(this.#limitsPath, jsonOf(limitsSchema), log)
  }

  /** Returns the texts that HAProxy needs. */
  textsFor(thumbprint: string, states: readonly HostState[]): HaproxyTexts {
    const pems = states.flatMap(({ host, certificate }) =>
      certificate ? [[this.pemPath(host), certificate.pem] as const] : [],
    )
    return { accountMap: `thumbprint ${thumbprint}\n`, pems: new Map(pems) }
  }

  /** Writes the list last, because HAProxy does not start if one of its files is missing. @throws the system's error */
  async saveTexts({ accountMap, pems }: HaproxyTexts): Promise<void> {
    await this.#write([[this.accountMap, accountMap], ...pems])
    await this.#write([[this.list, [...pems.keys()].map(path => `${path}\n`).join('')]])
  }

  /**
   * Saves the last order attempt of each host name. If `attempt` is undefined, deletes the file.
   * @throws the system's error
   */
  saveAttempts(states: readonly Pick<HostState, 'host' | 'attempt'>[]): Promise<void> {
    return this.#write(
      states.map(({ host, attempt }) => [this.#attemptPath(host), JSON.stringify(attempt)]),
    )
  }

  /** @throws the system's error */
  saveLimits(limits: Limits): Promise<void> {
    return this.#write([[this.#limitsPath, JSON.stringify(limits)]])
  }

  /** Finds the files that somebody else has changed or deleted, so that the next save repairs them. */
  async findChanged(): Promise<void> {
    const check = async ([path, { stamp }]: [string, SavedFile]) =>
      stamp === (await stampOf(path)) || this.#saved.delete(path)
    await Promise.all([...this.#saved].map(check))
  }

  /** Returns the secret of the account that has ordered the certificates. @throws the system's error */
  readSecret(): Promise<string | undefined> {
    return readText(this.#secretPath)
  }

  /** @throws the system's error */
  saveSecret(secret: string): Promise<void> {
    return this.#write([[this.#secretPath, secret]])
  }

  get #secretPath(): string {
    return join(this.#directory, 'account.secret')
  }

  get #limitsPath(): string {
    return join(this.#directory, 'limits.json')
  }

  #attemptPath(host: string): string {
    return this.#path(host, 'order.json')
  }

  /** Writes the files that differ, and deletes those without a text. @throws the system's error */
  #write(files: readonly (readonly [path: string, text: string | undefined])[]): Promise<void> {
    return writes.run(async () => {
      const changed = files.filter(
        ([path, text]) => !this.#saved.has(path) || this.#saved.get(path)?.text !== text,
      )
      await inBatches(changed, async ([path, text]) => {
        if (text === undefined) await rm(path, { force: true, recursive: true })
        else if ((await readText(path)) !== text) await this.#replace(path, text)
        this.#saved.set(path, { text, stamp: await stampOf(path) })
      })
    })
  }

  #path(host: string, extension: string): string {
    return join(this.#directory, `${host.replace('*', '_')}.${extension}`)
  }

  async #replace(path: string, text: string): Promise<void> {
    await makeDirectory(this.#directory, 0o700)
    await putAsideUnless(async () => !(await stat(path)).isDirectory(), path)
    await writeFileAtomic(path, text, 0o600)
  }
}

/** @throws the first error, when the rest of its batch has ended */
async function inBatches<T, Result>(items: readonly T[], work: (item: T) => Promise<Result>) {
  const results: Result[] = []
  for (let start = 0; start < items.length; start += BATCH_SIZE) {
    const batch = items.slice(start, start + BATCH_SIZE).map(work)
    await Promise.allSettled(batch)
    results.push(...(await Promise.all(batch)))
  }
  return results
}

/** Returns a text that changes with each write of a file. Empty if there is no file. */
function stampOf(path: string): Promise<string> {
  return lstat(path).then(
    ({ ino, size, ctimeMs }) => `${ino} ${size} ${ctimeMs}`,
    () => '',
  )
}

/**
 * Reads and parses a file. Puts it aside if `parse` returns undefined, or if it is no file.
 * @throws the errors of `readText`
 */
async function readGood<T>(path: string, parse: (text: string) => T | undefined, log: Log) {
  const text = await readText(path)
  const parsed = text === undefined ? undefined : parse(text)
  if (parsed === undefined) await putAsideUnless(async () => false, path, log)
  return parsed
}

function jsonOf<T>(schema: z.ZodType<T>): (text: string) => T | undefined {
  return text => {
    try {
      return schema.parse(JSON.parse(text))
    } catch {
      return undefined
    }
  }
}

/** Renames `path` to `PATH.damaged` if it exists and fails `isGood`. Never throws: the next write reports an error. */
async function putAsideUnless(isGood: (path: string) => Promise<boolean>, path: string, log?: Log) {
  try {
    await lstat(path)
    if (await isGood(path)) return
    const movedTo = `${path}.damaged`
    await rm(movedTo, { recursive: true, force: true })
    await rename(path, movedTo)
    log?.warn({ path, movedTo }, 'a file in the certificate store is damaged; recreating it')
  } catch {}
}

/**
 * Reads a file as text.
 * @returns undefined if the file is missing or too long
 * @throws other system errors, so that a good file is not replaced after a temporary read error
 */
async function readText(path: string): Promise<string | undefined> {
  try {
    return await readRegularFile(path, FILE_BYTES_MAX)
  } catch (failure) {
    const isTooLongOrNoFile = !('code' in (failure as Error)) // only errors of the system have a code
    if (['ENOENT', 'ELOOP', 'ENXIO'].some(code => hasCode(failure, code)) || isTooLongOrNoFile)
      return undefined
    throw failure
  }
}
