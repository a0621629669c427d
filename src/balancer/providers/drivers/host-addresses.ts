import { lookup } from 'node:dns/promises'
import { isIPv4 } from 'node:net'
import { type Clock, JobQueue } from '../../../base/tools/index.ts'

/**
 * The interval at which a host name is resolved again. It is fixed, because the system's resolver
 * doesn't return a TTL.
 */
const REFRESH_MS = 30_000
const RETRY_MS = 5_000
/**
 * The maximum number of concurrent lookups. Each lookup blocks one of the four threads in Node's thread
 * pool, which also handles file I/O.
 */
const LOOKUPS_MAX = 2

interface Host {
  ip: string | undefined
  /** The error code of the last lookup, such as `ENOTFOUND`. */
  failure: string | undefined
  /** The clock time of the next lookup. Infinity while a lookup runs. */
  dueMs: number
}

/**
 * Resolves host names with the system's resolver. If a lookup fails, the name keeps its last address.
 */
export class HostAddresses {
  readonly #clock: Clock
  readonly #lookup: (name: string) => Promise<readonly string[]>
  readonly #queue = new JobQueue(LOOKUPS_MAX)
  #hosts = new Map<string, Host>()

  /** @param known pairs of a host name and the IP address that it last resolved to */
  constructor(clock: Clock, known: readonly (readonly [string, string])[], lookUp = systemLookup) {
    this.#clock = clock
    this.#lookup = lookUp
    for (const [name, ip] of known) this.#hosts.set(name, { ip, failure: undefined, dueMs: 0 })
  }

  /**
   * Returns a host name's IP address and the error of its last lookup. Both are undefined until the
   * first lookup finishes.
   */
  get(name: string): Readonly<Pick<Host, 'ip' | 'failure'>> {
    const { ip, failure } = this.#hosts.get(name) ?? {}
    return { ip, failure }
  }

  /** Returns true if the last lookup of every tracked name has succeeded. */
  hasAllAddresses(): boolean {
    return this.#hosts.values().every(({ ip, failure }) => ip !== undefined && failure === undefined)
  }

  /**
   * Sets the host names to keep resolved, and forgets all others. The promise resolves once the lookups
   * that were due have finished. It never rejects.
   */
  async trackNames(names: readonly string[]): Promise<void> {
    const hostOf = (name: string): Host =>
      this.#hosts.get(name) ?? { ip: undefined, failure: undefined, dueMs: 0 }
    this.#hosts = new Map(names.map(name => [name, hostOf(name)]))
    const due = [...this.#hosts].filter(([, { dueMs }]) => dueMs <= this.#clock.nowMs())
    for (const [, host] of due) host.dueMs = Number.POSITIVE_INFINITY
    await Promise.all(due.map(([name, host]) => this.#queue.run(() => this.#refresh(name, host))))
  }

  async #refresh(name: string, host: Host): Promise<void> {
    if (this.#hosts.get(name) !== host) return
    try {
      const ips = await this.#lookup(name)
      // Keep the current IP address as long as it is still listed, because DNS servers shuffle their
      // records, and that must not change the server's address.
      host.ip = ips.find(ip => ip === host.ip) ?? ips.find(ip => isIPv4(ip)) ?? ips[0]
      host.failure = undefined
    } catch (failure) {
      host.failure = (failure as NodeJS.ErrnoException).code ?? 'no response'
    }
    host.dueMs = this.#clock.nowMs() + (host.failure === undefined ? REFRESH_MS : RETRY_MS)
  }
}

async function systemLookup(name: string): Promise<readonly string[]> {
  return (await lookup(name, { all: true })).map(({ address }) => address)
}
