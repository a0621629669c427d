/** Decides which snapshots stay, and how the backups of a host share its disk. Pure. */
import { groupBy, sumOf } from '../../base/tools/index.ts'
import { DAY_MS, HOUR_MS } from './rules.ts'
import type { Snapshot } from './schema.ts'

/** The numbers of restic's `--keep-hourly` and so on. A period without a snapshot does not count, so nothing expires by time alone. */
type Policy = Readonly<Record<keyof typeof PERIODS_MS, number>>

const PERIODS_MS = { last: 1, hourly: HOUR_MS, daily: DAY_MS, weekly: 7 * DAY_MS }
export const USUAL: Policy = { last: 12, hourly: 24, daily: 7, weekly: 5 }
/** These apply one after the other, while room is missing. */
const POLICIES: readonly Policy[] = [
  USUAL,
  { last: 4, hourly: 6, daily: 4, weekly: 3 },
  { last: 2, hourly: 2, daily: 3, weekly: 2 },
  { last: 1, hourly: 0, daily: 2, weekly: 0 },
  { last: 1, hourly: 0, daily: 0, weekly: 0 },
]
const SHARE = { ofBackups: 1 / 4, free: 1 / 5 }

export interface Disk {
  readonly totalBytes: number
  readonly freeBytes: number
}

/** The backups of one application. */
export interface Store {
  readonly bytes: number
  readonly snapshots: readonly Snapshot[]
  forget(snapshots: readonly Snapshot[]): Promise<void>
}

/** Returns the bytes that backups may still take. Less than 0 if they must give some back. */
export function roomOn(
  { totalBytes, freeBytes }: Disk,
  stores: readonly Pick<Store, 'bytes'>[],
): number {
  return Math.min(
    totalBytes * SHARE.ofBackups - sumOf(stores, 'bytes'),
    freeBytes - totalBytes * SHARE.free,
  )
}

/** Returns the snapshots that a policy lets go. The last one of each volume always stays. */
export function expiredBy(policy: Policy, snapshots: readonly Snapshot[]): Snapshot[] {
  return [...groupBy(snapshots, ({ volume, ip }) => `${volume} ${ip}`).values()].flatMap(all => {
    const lastOfEach = (period: keyof Policy) =>
      [...groupBy(all, ({ storedMs }) => Math.floor(storedMs / PERIODS_MS[period])).values()].map(
        ([last]) => last,
      )
    const kept = (Object.keys(policy) as (keyof Policy)[]).flatMap(period =>
      lastOfEach(period).slice(0, policy[period]),
    )
    // A host that somebody has taken can send rubbish until the room is gone. So copies from two earlier days always stay.
    const days = lastOfEach('daily')
    if (all.some(({ original }) => original))
      kept.push(...days.slice(0, 3), days.length < 3 ? all.at(-1) : undefined)
    return all.filter(snapshot => !kept.includes(snapshot))
  })
}

/**
 * Thins out until so many bytes fit, or nothing more may go. The largest stores come first. One below its equal share
 * gives nothing to another one, and keeps its past if other files have taken all room.
 */
export async function makeRoom(
  own: Store,
  bytes: number,
  stores: readonly Store[],
  readDisk: () => Disk,
): Promise<void> {
  const room = () => roomOn(readDisk(), stores)
  const isLarge = (store: Store) =>
    store.bytes >= (readDisk().totalBytes * SHARE.ofBackups) / stores.length
  const canHelp = sumOf(stores, 'bytes') + room() > 0
  for (const mustGive of [isLarge, (store: Store) => store === own && canHelp])
    for (const policy of POLICIES)
      for (const store of stores.toSorted((a, b) => b.bytes - a.bytes)) {
        if (room() >= bytes) return
        const expired = mustGive(store) ? expiredBy(policy, store.snapshots) : []
        if (expired.length > 0) await store.forget(expired)
      }
}
