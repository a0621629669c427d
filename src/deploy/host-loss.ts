import { apiRequest } from '../api/index.ts'
import { sleep } from '../base/index.ts'
import type { Target } from './client.ts'

const POLL_MS = 500

/** Notices that a host fails or leaves during its turn. Disposing ends the watch. */
export class HostLoss implements Disposable {
  readonly #host: Target
  readonly #lost = new AbortController()
  readonly #ended = new AbortController()
  /** Aborted when the host is lost. */
  readonly signal = this.#lost.signal

  private constructor(host: Target) {
    this.#host = host
  }

  /** Resolves after the first look, so that a host that is lost already gets no request. Never rejects. */
  static async watch(host: Target): Promise<HostLoss> {
    const loss = new HostLoss(host)
    await loss.#look()
    void loss.#repeat()
    return loss
  }

  [Symbol.dispose](): void {
    this.#ended.abort()
  }

  async #repeat(): Promise<void> {
    const { signal } = this.#ended
    while (!signal.aborted && !this.signal.aborted) {
      await sleep(this.#host.clock, POLL_MS, signal).catch(() => undefined)
      if (!signal.aborted) await this.#look()
    }
  }

  async #look(): Promise<void> {
    const { socket, node } = this.#host
    const asking = apiRequest(socket, 'GET /v1/members', {}, this.#ended.signal)
    const ring = await asking.catch(() => undefined)
    const isThere = ring?.members.some(
      ({ name, status }) => name === node && (status === 'alive' || status === 'leaving'),
    )
    if (isThere === false) this.#lost.abort()
  }
}
