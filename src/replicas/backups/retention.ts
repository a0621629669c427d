/** Decides which snapshots stay, and how the backups of a host share its disk. Pure. */
import { groupBy, sumOf } from '../../base/tools/index.ts'
import { DAY_MS, HOUR_MS } from './rules.ts'
import type { Snapshot } from './schema.ts'

/** The numbers of restic's `--keep-hourly` and so on. A period without a snapshot doesn't count, so nothing expires by time alone. */
type Policy = Readonly<Record<keyof typeof PERIODS_MS, number>>

const PERIODS_MS = { last: 1, hourly: HOUR_MS, daily: DAY_MS, weekly: 7 * DAY_MS }
export const USUAL: Policy = { last: 12, hourly: 72, daily: 7, weekly: 5 }
/** These apply one after the other, while an application's backups exceed their budget. */
const POLICIES: readonly Policy[] = [
  USUAL,
  { last: 12, hourly: 24, daily: 7, weekly: 5 },
  { last: 4, hourly: 6, daily: 4, weekly: 3 },
  { last: 2, hourly: 2, daily: 3, weekly: 2 },
  { last: 1, hourly: 0, daily: 2, weekly: 0 },
  { last: 1, hourly: 0, daily: 0, weekly: 0 },
]
/** The share of a disk that the backups of all applications have together. */
const BUDGET_SHARE = 1 / 4
const RESERVE = { share: 1 / 20, bytesMax: 2 ** 30 }

export interface Disk {
  readonly totalBytes: number
  readonly freeBytes: number
}

/** The backups of one application. */
export interface Store {
  readonly bytes: number
  /** The newest first. */
  readonly snapshots: readonly Snapshot[]
}

/** Returns the free space at which a backup gives up: half of what was free when it began, but at least a reserve. */
export function freeBytesMinOf({ totalBytes, freeBytes }: Disk): number {
  return Math.max(freeBytes / 2, Math.min(RESERVE.bytesMax, totalBytes * RESERVE.share))
}

/** Returns the snapshots that a policy lets go. Pinned snapshots and the last one of each volume always stay. */
export function expiredBy(policy: Policy, snapshots: readonly Snapshot[]): Snapshot[] {
  return [...groupBy(snapshots, ({ volume, ip }) => `${volume} ${ip}`).values()].flatMap(all => {
    const lastOfEach = (period: keyof Policy) =>
      [...groupBy(all, ({ storedMs }) => Math.floor(storedMs / PERIODS_MS[period])).values()].map(
        ([last]) => last,
      )
    const kept = (Object.keys(policy) as (keyof Policy)[]).flatMap(period =>
      lastOfEach(period).slice(0, policy[period]),
    )
    // A compromised host can send rubbish until the budget is used up, so copies from two earlier days always stay.
    const days = lastOfEach('daily')
    if (all.some(({ original }) => original))
      kept.push(...days.slice(0, 3), days.length < 3 ? all.at(-1) : undefined)
    return all.filter(snapshot => !snapshot.isPinned && !kept.includes(snapshot))
  })
}

/**
 * Thins one application's snapshots while they exceed their budget. Free space plays no part, so nothing else that fills
 * the disk can erase them. Neither can a neighbour's backups, because an application always has its equal share.
 * @param others the other applications of the host
 */
export async function thinToBudget(
  own: { read(): Store; forget(snapshots: readonly Snapshot[]): Promise<void> },
  others: readonly Store[],
  diskBytes: number,
): Promise<void> {
  const budget = diskBytes * BUDGET_SHARE
  const unused = budget - others.reduce((sum, store) => sum + unpinnedBytesOf(store), 0)
  const ownBudget = Math.max(unused, budget / (others.length + 1))
  for (const policy of POLICIES) {
    if (unpinnedBytesOf(own.read()) <= ownBudget) return
    const expired = expiredBy(policy, own.read().snapshots)
    if (expired.length > 0) await own.forget(expired)
  }
}

/** Snapshots share their data, so a pinned one is only estimated by the size of its volume. */
function unpinnedBytesOf({ bytes, snapshots }: Store): number {
  const pinned = snapshots.filter(({ isPinned }) => isPinned)
  return Math.max(0, bytes - sumOf(pinned, 'bytes'))
}
