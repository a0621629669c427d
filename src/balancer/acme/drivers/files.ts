import { lstat, rename, rm, stat } from 'node:fs/promises'
import { join } from 'node:path'
import {
  hasCode,
  JobQueue,
  type Log,
  makeDirectory,
  readRegularFile,
  writeFileAtomic,
} from '../../../base/tools/index.ts'
import { type OrderAttempt, attemptSchema } from '../shared-state.ts'
import type { HostState } from '../host-state.ts'
import { type Certificate, leafOf, PEM_BYTES_MAX, readCertificate } from '../certificate.ts'

/** The queue of all writes in this process, so that no placeholder replaces a new certificate. */
const writes = new JobQueue()
/** Matches a secret of at least 16 bytes in Base64. */
const SECRET = /^[A-Za-z0-9+/]{22,}=*$/

/** The files in `<state_dir>/certificates`. Only the agent's user can read them. */
export class CertificateFiles {
  readonly #directory: string

  constructor(stateDir: string) {
    this.#directory = join(stateDir, 'certificates')
  }

  /** The path of a map file for HAProxy. It maps the key `thumbprint` to the account's thumbprint. */
  get accountMap(): string {
    return join(this.#directory, 'account.map')
  }

  /** Returns `…/example.org.pem`, or `…/_.example.org.pem` for `*.example.org`. */
  pemPath(host: string): string {
    return this.#path(host, 'pem')
  }

  /**
   * Makes the files that HAProxy needs for its start. A host without a certificate gets a placeholder.
   * @throws the system's error
   */
  async writePlaceholders(hosts: readonly string[]): Promise<void> {
    if (hosts.length === 0) return
    await writes.run(async () => {
      if ((await readText(this.accountMap)) === undefined) await this.#replace(this.accountMap, '')
      for (const path of hosts.map(host => this.pemPath(host))) {
        if (leafOf((await readText(path)) ?? '') !== undefined) continue
        const { makePlaceholder } = await import('./placeholder.ts')
        await this.#replace(path, await makePlaceholder())
      }
    })
  }

  /**
   * Renames each unusable file to `NAME.damaged`. That includes a directory in the place of a file.
   * Never throws: the next read or write reports a system error.
   */
  async putDamagedAside(hosts: readonly string[], log: Log): Promise<void> {
    if (hosts.length === 0) return
    const isFile = (isGood: (text: string) => boolean) => async (path: string) => {
      const text = await readText(path)
      return text !== undefined && isGood(text)
    }
    const checks = [
      [this.#directory, async (path: string) => (await stat(path)).isDirectory()],
      [this.accountMap, isFile(() => true)],
      // Everybody could work out the account of an empty secret.
      [this.#secretPath, isFile(text => SECRET.test(text))],
      ...hosts.map(host => [this.pemPath(host), isFile(text => leafOf(text) !== undefined)] as const),
      ...hosts.map(host => [this.#path(host, 'order.json'), isFile(() => true)] as const),
    ] as const
    await writes.run(async () => {
      for (const [path, isGood] of checks)
        if (await putAsideUnless(isGood, path))
          log.warn(
            { path, movedTo: `${path}.damaged` },
            'a file of the certificates is damaged; it is made again',
          )
    })
  }

  /** Reads what is saved about a host. A damaged file counts as missing. */
  async read(
    host: string,
  ): Promise<{ certificate: Certificate | undefined; attempt: OrderAttempt | undefined }> {
    const certificate = readCertificate(host, (await readText(this.pemPath(host))) ?? '')
    try {
      const text = await readText(this.#path(host, 'order.json'))
      return { certificate, attempt: attemptSchema.parse(JSON.parse(text ?? '')) }
    } catch {
      return { certificate, attempt: undefined }
    }
  }

  /** Returns the texts of the files that HAProxy needs, by their paths. Placeholders are left out. */
  textsFor(thumbprint: string, states: readonly HostState[]): ReadonlyMap<string, string> {
    const pems = states.flatMap(({ host, certificate }) =>
      certificate ? [[this.pemPath(host), certificate.pem] as const] : [],
    )
    return new Map([[this.accountMap, `thumbprint ${thumbprint}\n`], ...pems])
  }

  /** Writes a file if it differs. @throws the system's error. Then the old file stays */
  write(path: string, text: string): Promise<void> {
    return writes.run(async () => {
      if ((await readText(path)) !== text) await this.#replace(path, text)
    })
  }

  /**
   * Saves the last order attempt for a host name. If `attempt` is undefined, deletes the file.
   * @throws the system's error
   */
  async saveAttempt(host: string, attempt: OrderAttempt | undefined): Promise<void> {
    const path = this.#path(host, 'order.json')
    if (attempt === undefined) await writes.run(() => rm(path, { force: true }))
    else await this.write(path, JSON.stringify(attempt))
  }

  /** Returns the secret of the account that has ordered the certificates. @throws the system's error */
  readSecret(): Promise<string | undefined> {
    return readText(this.#secretPath)
  }

  /** @throws the system's error */
  saveSecret(secret: string): Promise<void> {
    return this.write(this.#secretPath, secret)
  }

  get #secretPath(): string {
    return join(this.#directory, 'account.secret')
  }

  #path(host: string, extension: string): string {
    return join(this.#directory, `${host.replace('*', '_')}.${extension}`)
  }

  async #replace(path: string, text: string): Promise<void> {
    await makeDirectory(this.#directory, 0o700)
    await writeFileAtomic(path, text, 0o600)
  }
}

/** Renames `path` to `PATH.damaged` if it exists and fails `isGood`. @returns true if it was renamed */
async function putAsideUnless(
  isGood: (path: string) => Promise<boolean>,
  path: string,
): Promise<boolean> {
  try {
    await lstat(path)
    if (await isGood(path)) return false
    await rm(`${path}.damaged`, { recursive: true, force: true })
    await rename(path, `${path}.damaged`)
    return true
  } catch {
    return false
  }
}

/**
 * Reads a file as text.
 * @returns undefined if the file is missing or too long
 * @throws other system errors, so that a good file is not replaced after a temporary read error
 */
async function readText(path: string): Promise<string | undefined> {
  try {
    return await readRegularFile(path, PEM_BYTES_MAX)
  } catch (failure) {
    const isTooLongOrNoFile = !('code' in (failure as Error)) // only errors of the system have a code
    if (['ENOENT', 'ELOOP', 'ENXIO'].some(code => hasCode(failure, code)) || isTooLongOrNoFile)
      return undefined
    throw failure
  }
}
