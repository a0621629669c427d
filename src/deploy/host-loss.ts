import { apiRequest } from '../api/index.ts'
import { sleep } from '../base/index.ts'
import type { Target } from './client.ts'

const POLL_MS = 500

/** Notices that a host fails or leaves during its turn. Disposing ends the watch. */
export class HostLoss implements Disposable {
  readonly #lost = new AbortController()
  readonly #ended = new AbortController()
  /** Aborted when the host is lost. */
  readonly signal = this.#lost.signal

  constructor(host: Target) {
    void this.#watch(host)
  }

  [Symbol.dispose](): void {
    this.#ended.abort()
  }

  async #watch({ socket, clock, node }: Target): Promise<void> {
    const { signal } = this.#ended
    while (!signal.aborted) {
      const ring = await apiRequest(socket, 'GET /v1/members', {}, signal).catch(() => undefined)
      const isThere = ring?.members.some(
        ({ name, status }) => name === node && (status === 'alive' || status === 'leaving'),
      )
      if (isThere === false) return this.#lost.abort()
      await sleep(clock, POLL_MS, signal).catch(() => undefined)
    }
  }
}
