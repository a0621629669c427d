import { expect, test } from 'vitest'
import { sumOf } from '../../base/tools/index.ts'
import { expiredBy, makeRoom, roomOn, type Store, USUAL } from './retention.ts'
import { DAY_MS, HOUR_MS, isDue, isLate } from './rules.ts'
import type { Snapshot } from './schema.ts'

const [DISK, QUARTER_MS] = [1_000, HOUR_MS / 4]

/** Nothing deduplicates here, as with the dumps of a busy database. */
class ModelStore implements Store {
  snapshots: Snapshot[] = []
  skipped = 0

  get bytes() {
    return sumOf(this.snapshots, 'bytes')
  }

  async forget(expired: readonly Snapshot[]) {
    this.snapshots = this.snapshots.filter(each => !expired.includes(each))
  }
}

/** Each function returns the size of one application's snapshot on a day. */
async function month(
  sizes: ((day: number) => number)[],
  othersOn: (day: number) => number,
  original?: string,
) {
  const stores = sizes.map(() => new ModelStore())
  for (let atMs = 0; atMs < 30 * DAY_MS; atMs += QUARTER_MS) {
    const disk = () => ({
      totalBytes: DISK,
      freeBytes: DISK - othersOn(atMs / DAY_MS) - sumOf(stores, 'bytes'),
    })
    for (const [index, store] of stores.entries()) {
      const [bytes = 0, last] = [sizes[index]?.(atMs / DAY_MS), store.snapshots[0]]
      await store.forget(expiredBy(USUAL, store.snapshots))
      await makeRoom(store, bytes, stores, disk)
      expect(store.snapshots[0]).toBe(last)
      if (roomOn(disk(), stores) < bytes) store.skipped++
      else {
        store.snapshots.unshift({ volume: 'data', ip: '', storedMs: atMs, bytes, original } as Snapshot)
        expect(sumOf(stores, 'bytes') <= DISK / 4 && disk().freeBytes >= DISK / 5).toBe(true)
      }
    }
  }
  return stores as [ModelStore, ModelStore]
}

const daysOf = ({ snapshots }: Store) => 30 - (snapshots.at(-1)?.storedMs ?? 0) / DAY_MS

test('in a month, a growing database thins its own past out, and its small neighbour keeps weeks', async () => {
  const [large, small] = await month([day => 5 + 2 * day, () => 1], () => 300)
  expect([large.skipped, small.skipped]).toEqual([0, 0])
  expect(large.snapshots.length).toBeLessThan(4)
  expect(daysOf(small)).toBeGreaterThan(21)
  expect(small.snapshots.length).toBeLessThan(48)
})

test('while other files fill the disk, backups are skipped, and a small store keeps its past', async () => {
  const [store] = await month([() => 1], day => (Math.floor(day) === 20 ? 950 : 300))
  expect(store.skipped).toBe(DAY_MS / QUARTER_MS)
  expect(daysOf(store)).toBeGreaterThan(21)
})

test('a host that sends rubbish for a day does not push its good copies out', async () => {
  const [store] = await month([day => (day < 28.9 ? 5 : 70)], () => 300, 'pulled')
  expect(store.snapshots.map(({ bytes }) => bytes)).toContain(5)
})

test.for([
  ['a quick run comes after its interval', 1_000, 0, QUARTER_MS, QUARTER_MS],
  ['a slow one takes a twentieth of the time', 180_000, 0, QUARTER_MS, HOUR_MS],
  ['a failed one comes again in a minute', 1_000, 1, QUARTER_MS, 60_000],
  ['a daily one comes at night', 1_000, 0, DAY_MS, 3 * HOUR_MS],
] as const)('%s', ([, durationMs, failures, intervalMs, pauseMs]) => {
  const last = { startMs: DAY_MS, durationMs, failures, bytes: 0 }
  expect([-1, 0].map(ms => isDue(last, intervalMs, DAY_MS + pauseMs + ms))).toEqual([false, true])
  expect([pauseMs, 3 * DAY_MS].map(ms => isLate(0, intervalMs, last, ms))).toEqual([false, true])
})
