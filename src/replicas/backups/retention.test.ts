import { expect, test } from 'vitest'
import { sumOf } from '../../base/tools/index.ts'
import {
  findExpiredSnapshots,
  computeMinFreeBytes,
  type Store,
  pruneToDiskBudget,
  DEFAULT_RETENTION,
} from './retention.ts'
import { DAY_MS, HOUR_MS, isTaskDue, isBackupLate } from './rules.ts'
import type { Snapshot } from './schema.ts'

const DISK = 1_000
const QUARTER_MS = HOUR_MS / 4

/**
 * A model of a snapshot store in which nothing is deduplicated, as happens with the dumps of a busy
 * database.
 */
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

/**
 * Simulates 30 days of snapshots, one every 15 minutes, and returns each application's store.
 * @param sizes for each application, a function that returns the size of its snapshot on a given day
 * @param othersOn returns the disk space that other files use on a given day
 */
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
      await store.forget(findExpiredSnapshots(DEFAULT_RETENTION, store.snapshots))
      const others = stores.filter(each => each !== store)
      await pruneToDiskBudget(
        { read: () => store, forget: expired => store.forget(expired) },
        others,
        disk,
      )
      expect(store.snapshots[0]).toBe(last)
      if (disk().freeBytes - bytes < computeMinFreeBytes(disk())) store.skipped++
      else {
        store.snapshots.unshift({ volume: 'data', ip: '', storedMs: atMs, bytes, original } as Snapshot)
        expect(disk().freeBytes).toBeGreaterThanOrEqual(
          Math.min(DISK / 6, DISK - othersOn(atMs / DAY_MS) - DISK / 4),
        )
      }
    }
  }
  return stores as [ModelStore, ModelStore]
}

const daysOf = ({ snapshots }: Store) => 30 - (snapshots.at(-1)?.storedMs ?? 0) / DAY_MS

test('over a month, a growing database is left with seven daily snapshots, while its small neighbor keeps weeks of them', async () => {
  const [large, small] = await month([day => 5 + 2 * day, () => 1], () => 300)
  expect([large.skipped, small.skipped]).toEqual([0, 0])
  expect(large.snapshots.length).toBeLessThan(9)
  expect(daysOf(large)).toBeGreaterThan(5)
  expect(daysOf(small)).toBeGreaterThan(21)
  expect(small.snapshots.length).toBeLessThan(96) // 72 of them are hourly
})

test('a volume that is larger than the budget keeps its history, because deleting it would free nothing (S63)', async () => {
  const snapshots = Array.from(
    { length: 60 },
    (_, age) => ({ volume: 'data', ip: '', storedMs: (60 - age) * HOUR_MS, bytes: 300 }) as Snapshot,
  )
  const forgotten: Snapshot[] = []
  const backups = {
    read: () => ({ bytes: 305, snapshots }),
    forget: async (expired: readonly Snapshot[]) => void forgotten.push(...expired),
  }
  const disk = () => ({ totalBytes: DISK, freeBytes: 200 })
  expect(await pruneToDiskBudget(backups, [], disk)).toBe(false)
  expect(forgotten).toEqual([])
})

test('a database whose seven daily snapshots would fill the disk keeps fewer, and is still backed up', async () => {
  const [store] = await month([() => 150], () => 300)
  expect(store.skipped).toBe(0)
  expect(store.snapshots.length).toBeLessThan(5)
})

test('an early deletion is reported', async () => {
  const [store] = await month([() => 1], () => 300)
  const backups = { read: () => store, forget: (expired: readonly Snapshot[]) => store.forget(expired) }
  expect(await pruneToDiskBudget(backups, [], () => ({ totalBytes: DISK, freeBytes: 500 }))).toBe(false)
  expect(await pruneToDiskBudget(backups, [], () => ({ totalBytes: 200, freeBytes: 100 }))).toBe(true)
})

test('while other files fill the disk, backups are skipped, and a small store keeps its old snapshots', async () => {
  const [store] = await month([() => 1], day => (Math.floor(day) === 20 ? 950 : 300))
  expect(store.skipped).toBe(DAY_MS / QUARTER_MS)
  expect(daysOf(store)).toBeGreaterThan(21)
})

test('a neighbor that fills the disk to 79 % does not cause any snapshot to be deleted (S56)', async () => {
  const [usual] = await month([() => 1], () => 300)
  const [crowded] = await month([() => 1], day => (day < 29 ? 300 : 790))
  expect(crowded.snapshots).toEqual(usual.snapshots)
})

test('hourly snapshots are kept for three days, and a pinned snapshot is kept forever (V22, V15)', async () => {
  const [{ snapshots }] = await month([() => 1], () => 300)
  const hours = new Set(snapshots.map(({ storedMs }) => Math.floor(30 * 24 - storedMs / HOUR_MS)))
  expect([...hours].filter(hour => hour < 72)).toHaveLength(72)
  const pinned = { ...snapshots[1], isPinned: true } as Snapshot
  const fewest = { last: 1, hourly: 0, daily: 0, weekly: 0 }
  expect(findExpiredSnapshots(fewest, snapshots.with(1, pinned))).toEqual(snapshots.slice(2))
})

test.for([
  [2.2e9, 397e6],
  [1e12, 190e9],
])(
  'a disk of %i bytes with %i free has room for a small snapshot (V26)',
  ([totalBytes = 0, freeBytes = 0]) => {
    expect(freeBytes - computeMinFreeBytes({ totalBytes, freeBytes })).toBeGreaterThan(100e6)
  },
)

test('a host that sends garbage for a day does not push out the good copies of its snapshots', async () => {
  const [store] = await month([day => (day < 28.9 ? 5 : 70)], () => 300, 'pulled')
  expect(store.snapshots.map(({ bytes }) => bytes)).toContain(5)
})

test.for([
  ['a quick backup runs again after its interval', 1_000, 0, QUARTER_MS, QUARTER_MS],
  [
    'a slow backup is spaced out so that it takes at most a twentieth of the time',
    180_000,
    0,
    QUARTER_MS,
    HOUR_MS,
  ],
  ['a failed backup is retried after a minute', 1_000, 1, QUARTER_MS, 60_000],
  ['a daily backup runs at night', 1_000, 0, DAY_MS, 3 * HOUR_MS],
] as const)('%s', ([, durationMs, failures, intervalMs, pauseMs]) => {
  const last = { startMs: DAY_MS, durationMs, failures, bytes: 0 }
  expect([-1, 0].map(ms => isTaskDue(last, intervalMs, DAY_MS + pauseMs + ms))).toEqual([false, true])
  expect([pauseMs, 3 * DAY_MS].map(ms => isBackupLate(0, intervalMs, last, ms))).toEqual([false, true])
})
