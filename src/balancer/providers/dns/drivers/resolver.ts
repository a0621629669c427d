import { Resolver } from 'node:dns/promises'
import { readFile } from 'node:fs/promises'
import { hasCode, messageOf } from '../../../../base/tools/index.ts'

export interface SrvRecord {
  /** Empty for the target `.`, which means that there is no such service (RFC 2782). */
  readonly name: string
  readonly port: number
  readonly priority: number
  readonly weight: number
}

const PROBLEMS: Readonly<Record<string, string>> = {
  ETIMEOUT: 'did not answer',
  ECONNREFUSED: 'refused the connection',
  EREFUSED: 'refused the query',
  ESERVFAIL: 'returned SERVFAIL',
  EBADRESP: 'sent an invalid response',
}

/**
 * Queries name servers. If a name or record type does not exist, the result is an empty list. All other
 * failures throw.
 */
export class NameServers implements Disposable {
  readonly #resolver = new Resolver({ timeout: 1_000, tries: 2 })
  readonly #signal: AbortSignal
  readonly #cancel = () => this.#resolver.cancel()

  /**
   * @param addresses the name servers to query. Defaults to the servers currently listed in
   *   `/etc/resolv.conf`.
   */
  constructor(addresses: readonly string[] | undefined, signal: AbortSignal) {
    try {
      if (addresses !== undefined) this.#resolver.setServers(addresses)
    } catch (failure) {
      throw new Error('providers.dns.address must contain IP addresses, with or without a port', {
        cause: failure,
      })
    }
    this.#signal = signal
    signal.addEventListener('abort', this.#cancel)
  }

  resolveSrv(name: string): Promise<SrvRecord[]> {
    return this.#queryOrEmpty(name, () => this.#resolver.resolveSrv(name))
  }

  /**
   * Resolves a name to its addresses. `ttl` is in seconds.
   * @param type the record type. By default, AAAA records are used only if the name has no A record, so
   *   that a host with both types of records isn't listed as two servers.
   */
  async addresses(name: string, type?: 'A' | 'AAAA'): Promise<{ address: string; ttl: number }[]> {
    const ask = type === 'AAAA' ? 'resolve6' : 'resolve4'
    const found = await this.#queryOrEmpty(name, () => this.#resolver[ask](name, { ttl: true }))
    return found.length === 0 && type === undefined ? await this.addresses(name, 'AAAA') : found
  }

  [Symbol.dispose](): void {
    this.#signal.removeEventListener('abort', this.#cancel)
    this.#cancel()
  }

  async #queryOrEmpty<T>(name: string, ask: () => Promise<T[]>): Promise<T[]> {
    this.#signal.throwIfAborted()
    try {
      return await ask()
    } catch (failure) {
      if (['ENOTFOUND', 'ENODATA', 'EBADNAME'].some(code => hasCode(failure, code))) return []
      const { code = '' } = failure as NodeJS.ErrnoException
      const problem = PROBLEMS[code] ?? `failed with ${messageOf(failure)}`
      const servers = this.#resolver.getServers().join(', ')
      throw new Error(`when asked for ${name}, the name server ${servers} ${problem}`, {
        cause: failure,
      })
    }
  }
}

/** Returns the contents of `/etc/resolv.conf`, or an empty string if the file can't be read. */
export function readResolvConf(): Promise<string> {
  return readFile('/etc/resolv.conf', 'utf8').catch(() => '')
}
