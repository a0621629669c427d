/** The clients of `orders`, which write numbered rows and read them back through the site. */
import { setTimeout as pause } from 'node:timers/promises'
import { eventually } from '../harness/wait.ts'
import { type Ledger, STORES, type Store } from './history.ts'

export const DOMAINS = { client: 'orders.example.org', process: 'notes.example.org' }
const PAUSE_MS = 250
const PATIENCE_MS = 15_000

/**
 * Writes to each store while `work` runs, one row at a time. A store never gets the same number twice.
 */
export async function whileWriting(ledger: Ledger, work: () => Promise<unknown>): Promise<void> {
  const { writes } = ledger
  const ending = new AbortController()
  ledger.rows = undefined
  const write = async (store: Store) => {
    let number = writes.length
    for (; !ending.signal.aborted; await pause(PAUSE_MS)) {
      const response = await ask(store, 'POST', `/${++number}`).catch(() => undefined)
      writes.push({ store, number, atMs: Date.now(), isConfirmed: response?.status === 200 })
      await response?.text().catch(() => undefined)
    }
  }
  await Promise.all([...STORES.map(write), work().finally(() => ending.abort())])
}

/**
 * Records each store's rows in the ledger, and returns any problems. A store that doesn't respond
 * counts as having no rows.
 */
export async function readRows(ledger: Ledger): Promise<string[]> {
  const problems: string[] = []
  const read = async (store: Store) => {
    const list = async () => (await (await ask(store, 'GET')).json()) as number[]
    const rows = await eventually(list, Array.isArray).catch(failure => {
      problems.push(`cannot read the rows of ${store}: ${String(failure)}`)
      return []
    })
    return [store, rows] as const
  }
  ledger.rows = Object.fromEntries(await Promise.all(STORES.map(read)))
  return problems
}

function ask(store: Store, method: string, path = ''): Promise<Response> {
  const domain = DOMAINS[store === 'postgres' ? 'client' : 'process']
  return fetch(`https://${domain}/${store}${path}`, {
    method,
    signal: AbortSignal.timeout(PATIENCE_MS),
  })
}
