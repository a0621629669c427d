/**
 * Decides which snapshots to keep, and how the backups of a host's applications share its disk. Does no
 * I/O.
 */
import { sumOf } from '../../base/tools/index.ts'
import { DAY_MS, HOUR_MS } from './rules.ts'
import type { Snapshot } from './schema.ts'

/**
 * How many snapshots to keep for each period, like restic's `--keep-hourly` and related options.
 * Periods without a snapshot aren't counted, so snapshots never expire merely because time passes.
 */
type Policy = Readonly<Record<keyof typeof PERIODS_MS, number>>

const PERIODS_MS = { last: 1, hourly: HOUR_MS, daily: DAY_MS, weekly: 7 * DAY_MS }
export const DEFAULT_RETENTION: Policy = { last: 12, hourly: 72, daily: 7, weekly: 5 }
/**
 * Increasingly strict retention policies. They are applied in order until an application's backups fit
 * into its space budget.
 */
const POLICIES: readonly Policy[] = [
  DEFAULT_RETENTION,
  { last: 12, hourly: 24, daily: 7, weekly: 5 },
  { last: 4, hourly: 6, daily: 4, weekly: 3 },
  { last: 2, hourly: 2, daily: 3, weekly: 2 },
  { last: 1, hourly: 0, daily: 2, weekly: 0 },
  { last: 1, hourly: 0, daily: 0, weekly: 0 },
]
/** The fraction of the disk that the backups of all applications may use together. */
const BUDGET_SHARE = 1 / 4
const RESERVE = { share: 1 / 20, bytesMax: 2 ** 30 }

export interface Disk {
  readonly totalBytes: number
  readonly freeBytes: number
}

/** The snapshots of one application, and the disk space that they use. */
export interface Store {
  readonly bytes: number
  /** Sorted newest first. */
  readonly snapshots: readonly Snapshot[]
}

/**
 * Returns the amount of free space below which a running backup is aborted. This is half of the space
 * that was free when the backup began, but never less than the reserve.
 */
export function computeMinFreeBytes({ totalBytes, freeBytes }: Disk): number {
  return Math.max(freeBytes / 2, Math.min(RESERVE.bytesMax, totalBytes * RESERVE.share))
}

/**
 * Returns the snapshots that the retention policy doesn't keep. Pinned snapshots and the latest
 * snapshot of each volume are always kept.
 */
export function findExpiredSnapshots(policy: Policy, snapshots: readonly Snapshot[]): Snapshot[] {
  return [...Map.groupBy(snapshots, ({ volume, ip }) => `${volume} ${ip}`).values()].flatMap(all => {
    const lastOfEach = (period: keyof Policy) =>
      [...Map.groupBy(all, ({ storedMs }) => Math.floor(storedMs / PERIODS_MS[period])).values()].map(
        ([last]) => last,
      )
    const kept = (Object.keys(policy) as (keyof Policy)[]).flatMap(period =>
      lastOfEach(period).slice(0, policy[period]),
    )
    // A compromised host could send junk snapshots until the space budget is used up and its good
    // snapshots are deleted. So if the snapshots were pulled from another host, always keep the last
    // snapshot of each of the three most recent days. If the snapshots cover fewer than three days,
    // keep the oldest snapshot too.
    const days = lastOfEach('daily')
    if (all.some(({ original }) => original))
      kept.push(...days.slice(0, 3), days.length < 3 ? all.at(-1) : undefined)
    return all.filter(snapshot => !snapshot.isPinned && !kept.includes(snapshot))
  })
}

/**
 * Deletes one application's snapshots until they fit into its space budget. The budget doesn't depend
 * on free space, so another program that fills the disk can't cause snapshots to be deleted. Every
 * application is also guaranteed an equal share of the total budget, however large the other
 * applications' backups are.
 * @param others The backups of the other applications on this host.
 */
export async function pruneToDiskBudget(
  backups: { read(): Store; forget(snapshots: readonly Snapshot[]): Promise<void> },
  others: readonly Store[],
  diskBytes: number,
): Promise<void> {
  const budget = diskBytes * BUDGET_SHARE
  const unused = budget - others.reduce((sum, store) => sum + estimateUnpinnedBytes(store), 0)
  const ownBudget = Math.max(unused, budget / (others.length + 1))
  for (const policy of POLICIES) {
    if (estimateUnpinnedBytes(backups.read()) <= ownBudget) return
    const expired = findExpiredSnapshots(policy, backups.read().snapshots)
    if (expired.length > 0) await backups.forget(expired)
  }
}

/**
 * Estimates the disk space that the unpinned snapshots use. Snapshots share data, so a pinned
 * snapshot's size can only be approximated by the size of its volume.
 */
function estimateUnpinnedBytes({ bytes, snapshots }: Store): number {
  const pinned = snapshots.filter(({ isPinned }) => isPinned)
  return Math.max(0, bytes - sumOf(pinned, 'bytes'))
}
