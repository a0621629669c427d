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
import { parseLeafCertificate, readCertificate } from '../certificate.ts'
import { type Limits, limitsSchema, type SavedLimits } from '../limits.ts'

/**
 * Serializes all writes in this process, so that `createInitialFiles` can't overwrite a file that was
 * just saved with an empty one.
 */
const writes = new JobQueue()
/** Matches a secret of at least 16 bytes in Base64. */
const SECRET = /^[A-Za-z0-9+/]{22,}=*$/
/**
 * The number of files that are read or written concurrently. On a busy host, processing 1,000 files one
 * after another would take minutes.
 */
const BATCH_SIZE = 50
const FILE_BYTES_MAX = 4 * 2 ** 20

/**
 * The file contents that HAProxy needs: the account's map file, and each certificate's PEM file by its
 * path.
 */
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
  /**
   * The last saved contents of each file. Without this cache, every pass would read 1,000 files for 500
   * domains.
   */
  readonly #saved = new Map<string, SavedFile>()

  constructor(stateDir: string) {
    this.#directory = join(stateDir, 'certificates')
  }

  /** The path of a map file for HAProxy. It maps the key `thumbprint` to the account's thumbprint. */
  get accountMap(): string {
    return join(this.#directory, 'account.map')
  }

  /** The path of the self-signed certificate that is served for domains that have no certificate. */
  get placeholder(): string {
    return join(this.#directory, 'placeholder.pem')
  }

  /** The path of HAProxy's `crt-list`, which lists the file of each certificate. */
  get list(): string {
    return join(this.#directory, 'ordered.list')
  }

  /** Returns `…/example.org.pem`, or `…/_.example.org.pem` for `*.example.org`. */
  pemPath(host: string): string {
    return this.#path(host, 'pem')
  }

  /**
   * Creates the files that HAProxy's configuration refers to, if they are missing or damaged.
   * @throws The operating system's error.
   */
  async createInitialFiles(log: Log): Promise<void> {
    await writes.run(async () => {
      await moveAsideIfDamaged(async path => (await stat(path)).isDirectory(), this.#directory, log)
      // Move an empty or malformed secret aside, because anyone could derive the account key from an
      // empty secret.
      await readOrMoveAside(this.#secretPath, text => SECRET.exec(text) ?? undefined, log)
      for (const path of [this.accountMap, this.list])
        if ((await readOrMoveAside(path, text => text, log)) === undefined)
          await this.#replace(path, '')
      if ((await readOrMoveAside(this.placeholder, parseLeafCertificate, log)) !== undefined) return
      await this.#replace(this.placeholder, await createPlaceholderPem())
    })
  }

  /**
   * Reads the saved certificate and last order attempt for each host name. A damaged file is treated as
   * missing.
   * @throws The operating system's error.
   */
  read(hosts: readonly string[], log: Log) {
    return inBatches(hosts, async host => {
      const pemPath = this.pemPath(host)
      const attemptPath = this.#attemptPath(host)
      const stamp = await readChangeStamp(pemPath)
      const certificate = await readOrMoveAside(pemPath, text => readCertificate(host, text), log)
      if (certificate !== undefined) this.#saved.set(pemPath, { text: certificate.pem, stamp })
      return {
        host,
        certificate,
        attempt: await readOrMoveAside(attemptPath, createJsonParser(attemptSchema), log),
      }
    })
  }

  /**
   * Reads the saved rate limit state. Returns undefined if the file is missing or damaged.
   * @throws The operating system's error.
   */
  readLimits(log: Log): Promise<SavedLimits | undefined> {
    return readOrMoveAside(this.#limitsPath, createJsonParser(limitsSchema), log)
  }

  /** Returns the contents of the account map and certificate files that HAProxy needs. */
  buildHaproxyTexts(thumbprint: string, states: readonly HostState[]): HaproxyTexts {
    const pems = states.flatMap(({ host, certificate }) =>
      certificate ? [[this.pemPath(host), certificate.pem] as const] : [],
    )
    return { accountMap: `thumbprint ${thumbprint}\n`, pems: new Map(pems) }
  }

  /**
   * Saves the account map, the certificates and the `crt-list`. The list is written last, because
   * HAProxy doesn't start if a listed file is missing.
   * @throws The operating system's error.
   */
  async saveHaproxyFiles({ accountMap, pems }: HaproxyTexts): Promise<void> {
    await this.#write([[this.accountMap, accountMap], ...pems])
    await this.#write([[this.list, [...pems.keys()].map(path => `${path}\n`).join('')]])
  }

  /**
   * Saves the last order attempt for each host name, or deletes the file if `attempt` is undefined.
   * @throws The operating system's error.
   */
  saveAttempts(states: readonly Pick<HostState, 'host' | 'attempt'>[]): Promise<void> {
    return this.#write(
      states.map(({ host, attempt }) => [this.#attemptPath(host), JSON.stringify(attempt)]),
    )
  }

  /**
   * Saves the rate limit state.
   * @throws The operating system's error.
   */
  saveLimits(limits: Limits): Promise<void> {
    return this.#write([[this.#limitsPath, JSON.stringify(limits)]])
  }

  /**
   * Finds the files that another process changed or deleted, and drops their cache entries, so that the
   * next save writes those files again.
   */
  async forgetChangedFiles(): Promise<void> {
    const check = async ([path, { stamp }]: [string, SavedFile]) =>
      stamp === (await readChangeStamp(path)) || this.#saved.delete(path)
    await Promise.all([...this.#saved].map(check))
  }

  /**
   * Returns the secret of the account that ordered the certificates, or undefined if none is saved.
   * @throws The operating system's error.
   */
  readAccountSecret(): Promise<string | undefined> {
    return readText(this.#secretPath)
  }

  /**
   * Saves the secret from which the account is derived.
   * @throws The operating system's error.
   */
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

  /**
   * Writes the files whose contents changed, and deletes the files whose `text` is undefined.
   * @throws The operating system's error.
   */
  #write(files: readonly (readonly [path: string, text: string | undefined])[]): Promise<void> {
    return writes.run(async () => {
      const changed = files.filter(
        ([path, text]) => !this.#saved.has(path) || this.#saved.get(path)?.text !== text,
      )
      await inBatches(changed, async ([path, text]) => {
        if (text === undefined) await rm(path, { force: true, recursive: true })
        else if ((await readText(path)) !== text) await this.#replace(path, text)
        this.#saved.set(path, { text, stamp: await readChangeStamp(path) })
      })
    })
  }

  #path(host: string, extension: string): string {
    return join(this.#directory, `${host.replace('*', '_')}.${extension}`)
  }

  async #replace(path: string, text: string): Promise<void> {
    await makeDirectory(this.#directory, 0o700)
    await moveAsideIfDamaged(async () => !(await stat(path)).isDirectory(), path)
    await writeFileAtomic(path, text, 0o600)
  }
}

/**
 * Runs `work` on all items, `BATCH_SIZE` at a time, and returns the results in order.
 * @throws The first error, once the rest of its batch has finished.
 */
async function inBatches<T, Result>(items: readonly T[], work: (item: T) => Promise<Result>) {
  const results: Result[] = []
  for (let start = 0; start < items.length; start += BATCH_SIZE) {
    const batch = items.slice(start, start + BATCH_SIZE).map(work)
    await Promise.allSettled(batch)
    results.push(...(await Promise.all(batch)))
  }
  return results
}

/**
 * Returns a string that changes whenever the file is written, or an empty string if the file doesn't
 * exist.
 */
function readChangeStamp(path: string): Promise<string> {
  return lstat(path).then(
    ({ ino, size, ctimeMs }) => `${ino} ${size} ${ctimeMs}`,
    () => '',
  )
}

/**
 * Reads and parses a file. If `parse` returns undefined or the path is not a regular file, renames it
 * to `PATH.damaged` and returns undefined.
 * @throws The errors that `readText` throws.
 */
async function readOrMoveAside<T>(path: string, parse: (text: string) => T | undefined, log: Log) {
  const text = await readText(path)
  const parsed = text === undefined ? undefined : parse(text)
  if (parsed === undefined) await moveAsideIfDamaged(async () => false, path, log)
  return parsed
}

function createJsonParser<T>(schema: z.ZodType<T>): (text: string) => T | undefined {
  return text => {
    try {
      return schema.parse(JSON.parse(text))
    } catch {
      return undefined
    }
  }
}

/**
 * Renames `path` to `PATH.damaged` if it exists and `isGood` rejects it. Never throws, because the next
 * write will report any problem.
 */
async function moveAsideIfDamaged(isGood: (path: string) => Promise<boolean>, path: string, log?: Log) {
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
 * @returns Undefined if the file is missing, too large, or not a regular file.
 * @throws Any other system error, so that a good file is not replaced after a temporary read error.
 */
async function readText(path: string): Promise<string | undefined> {
  try {
    return await readRegularFile(path, FILE_BYTES_MAX)
  } catch (failure) {
    const isTooLongOrNoFile = !('code' in (failure as Error)) // only system errors have a code
    if (['ENOENT', 'ELOOP', 'ENXIO'].some(code => hasCode(failure, code)) || isTooLongOrNoFile)
      return undefined
    throw failure
  }
}

/** Returns a self-signed certificate and its key. The library is only loaded now, because it is large. */
export async function createPlaceholderPem(): Promise<string> {
  return (await import('./placeholder.ts')).createPlaceholderCertificate()
}
