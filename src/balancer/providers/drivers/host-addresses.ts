import { lookup } from 'node:dns/promises'
import { isIPv4 } from 'node:net'
import { type Clock, JobQueue } from '../../../base/tools/index.ts'

/** The system's resolver tells no TTL. */
const REFRESH_MS = 30_000
const RETRY_MS = 5_000
/** The limit of concurrent lookups. Each blocks one of Node's four threads, which also read files. */
const LOOKUPS_MAX = 2

interface Host {
  ip: string | undefined
  /** The error code of the last lookup, such as `ENOTFOUND`. */
  failure: string | undefined
  /** Infinite during a lookup. */
  dueMs: number
}

/** Looks up host names as other programs of this host do. A name keeps its address while lookups fail. */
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

  /** Both fields are undefined until the first lookup has ended. */
  get(name: string): Readonly<Pick<Host, 'ip' | 'failure'>> {
    const { ip, failure } = this.#hosts.get(name) ?? {}
    return { ip, failure }
  }

  /** Forgets all other names. Resolves when those that were due have been looked up. Never throws. */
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
      host.failure = (failure as NodeJS.ErrnoException).code ?? 'no answer'
    }
    host.dueMs = this.#clock.nowMs() + (host.failure === undefined ? REFRESH_MS : RETRY_MS)
  }
}

async function systemLookup(name: string): Promise<readonly string[]> {
  return (await lookup(name, { all: true })).map(({ address }) => address)
}
