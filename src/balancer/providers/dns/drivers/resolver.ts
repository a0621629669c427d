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
  ETIMEOUT: 'does not answer',
  ECONNREFUSED: 'refuses the connection',
  EREFUSED: 'refuses the question',
  ESERVFAIL: 'answers SERVFAIL',
  EBADRESP: 'answers garbage',
}

/** Asks name servers. A name or a type that does not exist gives an empty list. Each other failure throws. */
export class NameServers implements Disposable {
  readonly #resolver = new Resolver({ timeout: 1_000, tries: 2 })
  readonly #signal: AbortSignal
  readonly #cancel = () => this.#resolver.cancel()

  /** @param addresses default: those in `/etc/resolv.conf` now */
  constructor(addresses: readonly string[] | undefined, signal: AbortSignal) {
    try {
      if (addresses !== undefined) this.#resolver.setServers(addresses)
    } catch (failure) {
      throw new Error('providers.dns.address takes IP addresses, with or without a port', {
        cause: failure,
      })
    }
    this.#signal = signal
    signal.addEventListener('abort', this.#cancel)
  }

  services(name: string): Promise<SrvRecord[]> {
    return this.#orEmpty(name, () => this.#resolver.resolveSrv(name))
  }

  /** @param type default: A, or AAAA if the name has no A. So a host with both is one server. `ttl` is in seconds */
  async addresses(name: string, type?: 'A' | 'AAAA'): Promise<{ address: string; ttl: number }[]> {
    const ask = type === 'AAAA' ? 'resolve6' : 'resolve4'
    const found = await this.#orEmpty(name, () => this.#resolver[ask](name, { ttl: true }))
    return found.length === 0 && type === undefined ? await this.addresses(name, 'AAAA') : found
  }

  [Symbol.dispose](): void {
    this.#signal.removeEventListener('abort', this.#cancel)
    this.#cancel()
  }

  async #orEmpty<T>(name: string, ask: () => Promise<T[]>): Promise<T[]> {
    this.#signal.throwIfAborted()
    try {
      return await ask()
    } catch (failure) {
      if (['ENOTFOUND', 'ENODATA', 'EBADNAME'].some(code => hasCode(failure, code))) return []
      const { code = '' } = failure as NodeJS.ErrnoException
      const problem = PROBLEMS[code] ?? `fails with ${messageOf(failure)}`
      const servers = this.#resolver.getServers().join(', ')
      throw new Error(`asked for ${name}, the name server ${servers} ${problem}`, { cause: failure })
    }
  }
}

/** Returns the text of `/etc/resolv.conf`. Empty if there is none. */
export function readResolvConf(): Promise<string> {
  return readFile('/etc/resolv.conf', 'utf8').catch(() => '')
}
