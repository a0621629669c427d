import { isIP } from 'node:net'
import { isDeepStrictEqual } from 'node:util'
import {
  hasCode,
  Listeners,
  messageOf,
  readTextFileAsync,
  type Scope,
  withTimeout,
} from '../../../base/tools/index.ts'
import type { PassCause } from '../../haproxy/index.ts'
import { SERVER_NAME, type Source, type WantedServer } from '../../pool/index.ts'
import type { ServerListing, PoolContext, Provider } from '../provider.ts'
import { FileChanges } from '../drivers/file-changes.ts'
import { HostAddresses } from '../drivers/host-addresses.ts'
import { parseTargets, type Target, type Targets } from './targets.ts'

/** The interval at which the file is checked for changes. */
const POLL_MS = 500
/**
 * The interval at which an unchanged file is read anyway. Its host names have to be resolved again, and
 * a network disk may cache its modification time.
 */
const UNCHANGED_READ_MS = { withNames: 10_000, withoutNames: 60_000 }
const FILE_BYTES_MAX = 4 * 2 ** 20
const READ_MS_MAX = 5_000
/**
 * The time limit for resolving new host names. After it, the first list is used without the names that
 * are still unresolved.
 */
const LOOKUP_MS_MAX = 1_000
const FIRST_POLL_MS_MAX = 2_000
/**
 * The delay before the permissions of an untrusted file are checked again. The check is expensive,
 * because finding out who can write to a file may start two programs.
 */
const UNTRUSTED_RECHECK_MS = 5_000

/**
 * Starts a provider that lists the targets of a file in Prometheus's `file_sd` format.
 * @param path the absolute path of the file
 */
export async function startFileProvider(
  path: string,
  context: PoolContext,
  scope: Scope,
): Promise<Provider> {
  const provider = new FileProvider(path, context)
  await provider.start(scope)
  return provider
}

class FileProvider implements Provider {
  readonly source: Source
  readonly #path: string
  readonly #context: PoolContext
  readonly #addresses: HostAddresses
  readonly #changes: Listeners<readonly PassCause[]>
  #listing: ServerListing = { unknown: 'it has not been read yet' }
  /**
   * The read in progress. No second read starts until it finishes, because a read that hangs blocks one
   * of the four threads in Node's thread pool.
   */
  #reading: Promise<string> | undefined
  /**
   * The file's contents from the last read, together with the parsed targets or the error. An untrusted
   * file is checked again at `dueMs`, even if its contents haven't changed.
   */
  #last: { readonly text: string; readonly found: Targets | string; readonly dueMs: number } | undefined
  /** Caches the last listing, because rebuilding it takes 25 ms for 10,000 targets. */
  #cachedListing:
    | { readonly found: Targets; readonly ips: string; readonly listing: ServerListing }
    | undefined
  /** True if the last poll found a usable list. */
  #wasGood = false
  #hasNames = false

  constructor(path: string, context: PoolContext) {
    this.source = { provider: 'file', list: path }
    this.#path = path
    this.#context = context
    const known = context.lastServers.map(({ host, ip }) => [host, ip] as const)
    this.#addresses = new HostAddresses(context.clock, known)
    this.#changes = new Listeners('file', context.log)
  }

  list(): ServerListing {
    return this.#listing
  }

  onChange(listener: (causes: readonly PassCause[]) => void): () => void {
    return this.#changes.add(listener)
  }

  async start(scope: Scope): Promise<void> {
    const { clock } = this.#context
    const firstPoll = Promise.withResolvers<void>()
    scope.defer(() => this.#addresses.trackNames([]))
    const changes = scope.use(new FileChanges(this.#path, POLL_MS, clock))
    scope.run(async signal => {
      while (!signal.aborted) {
        const before = this.#cachedListing?.listing
        const listing = await this.#poll(signal)
        if (!signal.aborted) this.#publish(listing)
        firstPoll.resolve()
        // Read a changed file once more, because a second write can leave its size and times the same.
        const isSettled = listing === before && this.#addresses.hasAllAddresses()
        const settledMs = UNCHANGED_READ_MS[this.#hasNames ? 'withNames' : 'withoutNames']
        await changes.wait(isSettled ? settledMs : POLL_MS, signal)
      }
    })
    const timer = clock.after(FIRST_POLL_MS_MAX, firstPoll.resolve)
    await firstPoll.promise
    timer.cancel()
  }

  #publish(listing: ServerListing): void {
    const isGood = !('unknown' in listing)
    // Ignore the first bad read after a good one, because a program that rewrites the file in place
    // leaves it empty for a moment.
    const mayBeWriting = this.#wasGood && !isGood
    this.#wasGood = isGood
    if (mayBeWriting || isDeepStrictEqual(listing, this.#listing)) return
    this.#listing = listing
    this.#changes.notify(isGood ? [{ what: `${this.#path} changed` }] : [])
  }

  async #poll(signal: AbortSignal): Promise<ServerListing> {
    const found = await this.#read(signal).then(text => this.#parseIfTrusted(text), describeReadError)
    if (typeof found === 'string') return { unknown: found }
    const names = found.targets.map(({ host }) => host).filter(host => isIP(host) === 0)
    this.#hasNames = names.length > 0
    await this.#withDiskTimeout(LOOKUP_MS_MAX, this.#addresses.trackNames(names), signal).catch(
      () => undefined,
    )
    // Keep the previous list while some host names haven't been looked up yet. Otherwise, the few
    // servers that have been resolved so far would replace the whole list.
    const isPending = (name: string) =>
      Object.values(this.#addresses.get(name)).every(value => value === undefined)
    const hasServers = 'servers' in this.#listing || this.#context.lastServers.length > 0
    if (hasServers && names.some(isPending)) return this.#listing
    const ips = JSON.stringify(names.map(name => this.#addresses.get(name)))
    if (this.#cachedListing?.found !== found || this.#cachedListing.ips !== ips)
      this.#cachedListing = { found, ips, listing: this.#buildListing(found) }
    return this.#cachedListing.listing
  }

  #buildListing(found: Targets): ServerListing {
    const entries = found.targets.map(target => this.#toServer(target))
    const servers = entries.filter(entry => typeof entry !== 'string')
    const refused = [...found.refused, ...entries.filter(entry => typeof entry === 'string')]
    // Treat a list without servers as unknown, because a failed script often writes `[]`, and that must
    // not empty the pool.
    if (servers.length === 0) return { unknown: refused[0] ?? 'it has no targets' }
    return { servers, refused, ignored: found.ignored }
  }

  #read(signal: AbortSignal): Promise<string> {
    this.#reading ??= readTextFileAsync(this.#path, FILE_BYTES_MAX).finally(() => {
      this.#reading = undefined
    })
    return this.#withDiskTimeout(READ_MS_MAX, this.#reading, signal)
  }

  /**
   * Checks that the file is trusted and parses its contents, reusing the last result if the contents
   * haven't changed.
   * @returns the targets, or a message that says why the file can't be used
   */
  #parseIfTrusted(text: string): Targets | string {
    const { clock, port, usesTls, findTrustProblem } = this.#context
    if (this.#last?.text === text && clock.nowMs() < this.#last.dueMs) return this.#last.found
    const distrust = findTrustProblem(this.#path)
    const dueMs =
      distrust === undefined ? Number.POSITIVE_INFINITY : clock.nowMs() + UNTRUSTED_RECHECK_MS
    this.#last = { text, found: distrust ?? parseTargets(text, port, usesTls), dueMs }
    return this.#last.found
  }

  /**
   * Converts a target into a server.
   * @returns the server, or an error message if the target's host name has no address
   */
  #toServer({ host, port, weight }: Target): WantedServer | string {
    const { ip, failure } =
      isIP(host) === 0 ? this.#addresses.get(host) : { ip: host, failure: undefined }
    if (ip === undefined) return `"${host}" has no address (${failure ?? 'no response yet'})`
    const shortHost = SERVER_NAME.test(`${host}:${port}`) ? host : ip
    const { pool } = this.#context
    const name = `${shortHost}:${port}`
    return { pool, name, host: shortHost, ip, port, weight, state: 'ready', liveness: 'alive' }
  }

  #withDiskTimeout<T>(timeoutMs: number, work: Promise<T>, signal: AbortSignal): Promise<T> {
    const timeoutError = () => new Error('the disk that contains it is not responding')
    return withTimeout(work, { clock: this.#context.clock, timeoutMs, signal, timeoutError })
  }
}

function describeReadError(failure: unknown): string {
  return hasCode(failure, 'ENOENT') ? 'it does not exist' : messageOf(failure)
}
