import assert from 'node:assert/strict'
import { setTimeout as pause } from 'node:timers/promises'
import { eventually, until } from '../harness/wait.ts'

export const ROWS_DOMAIN = 'orders.example.org'
const PAUSE_MS = 100
const TIMEOUT_MS = 10_000

/** A client that writes numbered rows to the journey's database until it is disposed of. */
export class RowWriter implements Disposable {
  readonly #confirmed: number[] = []
  #isOver = false

  constructor() {
    void this.#write()
  }

  /**
   * Waits for one more row to be confirmed, then checks that the database has every confirmed row
   * exactly once. Returns the number of confirmed rows.
   */
  async check(): Promise<number> {
    const before = this.#confirmed.length
    await until(() => this.#confirmed.length > before, 'the database takes NO rows')
    const confirmed = [...this.#confirmed]
    const rows = await eventually(
      async () => (await (await ask('GET')).json()) as number[],
      Array.isArray,
    )
    const lost = confirmed.filter(number => !rows.includes(number))
    assert.equal(lost.length, 0, `confirmed rows are LOST: ${lost.join()}`)
    assert.equal(new Set(rows).size, rows.length, 'rows were written TWICE')
    return confirmed.length
  }

  [Symbol.dispose](): void {
    this.#isOver = true
  }

  async #write(): Promise<void> {
    for (let number = 1; !this.#isOver; number++) {
      const response = await ask('POST', String(number)).catch(() => undefined)
      if (response?.status === 200) this.#confirmed.push(number)
      await Promise.allSettled([response?.text(), pause(PAUSE_MS)])
    }
  }
}

function ask(method: string, path = ''): Promise<Response> {
  return fetch(`https://${ROWS_DOMAIN}/${path}`, { method, signal: AbortSignal.timeout(TIMEOUT_MS) })
}
