import { lookup } from 'node:dns/promises'
import { isIPv4 } from 'node:net'
import { type Clock, JobQueue } from '../../../base/tools/index.ts'

/** The interval at which a name is resolved again. It is fixed: the system's resolver returns no TTL. */
const REFRESH_MS = 30_000
const RETRY_MS = 5_000
/** The limit of concurrent lookups. Each blocks one of Node's four threads, which also read files. */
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

  /** @param known names with the addresses that they had before */
  constructor(clock: Clock, known: readonly (readonly [string, string])[], lookUp = systemLookup) {
    this.#clock = clock
    this.#lookup = lookUp
    for (const [name, ip] of known) this.#hosts.set(name, { ip, failure: undefined, dueMs: 0 })
  }

  /** Returns a name's address and last error. Both are undefined until its first lookup has ended. */
  get(name: string): Readonly<Pick<Host, 'ip' | 'failure'>> {
    const { ip, failure } = this.#hosts.get(name) ?? {}
    return { ip, failure }
  }

  /**
   * Sets the names to keep resolved, and forgets all other names. Resolves when the lookups that were
   * due have ended. Never throws.
   */
  async follow(names: readonly string[]): Promise<void> {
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
      // DNS changes the order of its answers. That must not move the server.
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
