/**
 * Judges `orders`, the application that has data. It is allowed to be down, but a missing row is never
 * excused. Does no I/O.
 */
import { EDITS, type Edit, type History, type Ledger, STORES } from './history.ts'

/** A quarter of the rows that a store receives while it is up. */
const ROWS_PER_MINUTE_MIN = 60
const MINUTES_PER_COMPLETE_EDIT_MAX = 4
/** A soak test that lasts at least this long must exercise every kind of edit. */
const ALL_EDITS_MINUTES = 20

/** Checks the rows and the edits of `orders`, and returns the violations. */
export function checkLedger(history: History): string[] {
  const { minutes, ledger } = history
  const demand = (what: string, { length }: readonly unknown[], share: number) => {
    const least = Math.max(1, Math.floor(share))
    return length >= least ? [] : [`too few ${what}: ${length} of at least ${least}`]
  }
  const complete = ledger.edits.filter(({ status }) => status === 0)
  return [
    ...checkRows(ledger),
    ...complete.flatMap(({ kind }) =>
      kind === 'damaging-image' ? 'a damaging image was accepted' : [],
    ),
    ...STORES.flatMap(store =>
      demand(
        `confirmed rows in ${store}`,
        ledger.writes.filter(write => write.store === store && write.isConfirmed),
        minutes * ROWS_PER_MINUTE_MIN,
      ),
    ),
    ...demand('complete edits', complete, minutes / MINUTES_PER_COMPLETE_EDIT_MAX),
    ...missingEdits(history).map(kind => `an edit has never run: ${kind}`),
  ]
}

/** Checks that every confirmed row exists and that no row exists twice, and returns the violations. */
export function checkRows({ writes, rows }: Ledger): string[] {
  if (rows === undefined) return ['the rows were not read']
  return STORES.flatMap(store => {
    const counts = new Map<number, number>()
    for (const number of rows[store] ?? []) counts.set(number, (counts.get(number) ?? 0) + 1)
    return writes
      .filter(write => write.store === store)
      .flatMap(({ number, atMs, isConfirmed }) => {
        const count = counts.get(number) ?? 0
        const row = `${number} in ${store}, of ${new Date(atMs).toISOString()}`
        if (count > 1) return `a row was written twice: ${row}`
        return count === 0 && isConfirmed ? `a confirmed row is lost: ${row}` : []
      })
  })
}

/** True until the operator has completed one more edit than the judge requires. */
export function needsCompleteEdit({ edits }: Ledger, minutes: number): boolean {
  return edits.filter(({ status }) => status === 0).length < minutes / MINUTES_PER_COMPLETE_EDIT_MAX + 1
}

/** Lists the kinds of edit that a soak test of this length must still exercise. */
export function missingEdits({ minutes, ledger }: History): Edit['kind'][] {
  const needed = minutes >= ALL_EDITS_MINUTES ? EDITS : (['rename-database'] as const)
  return needed.filter(kind => !ledger.edits.some(edit => edit.kind === kind && hasRun(edit)))
}

/** True if an edit exercised a rule about data. Failing because a host was down proves nothing. */
export function hasRun({ kind, status, refusals, hasDamaged = false }: Edit): boolean {
  if (kind === 'damaging-image') return hasDamaged
  return status === 0 || refusals.some(code => code.startsWith('volume-'))
}
