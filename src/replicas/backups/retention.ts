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
/** The key in the catalog's `runs` under which the last early deletion of snapshots is recorded. */
export const EARLY_DELETION = 'early deletion'
export const DEFAULT_RETENTION: Policy = { last: 12, hourly: 72, daily: 7, weekly: 5 }
/**
 * Increasingly strict retention policies. They are applied in order until an application's history fits
 * into its space budget. All of them keep a snapshot for each of the last seven days.
 */
const THINNER_POLICIES: readonly Policy[] = [
  { last: 12, hourly: 24, daily: 7, weekly: 5 },
  { last: 4, hourly: 6, daily: 7, weekly: 3 },
  { last: 1, hourly: 0, daily: 7, weekly: 0 },
]
/** The policies that follow, but only while the disk is also short of space. */
const LAST_RESORTS: readonly Policy[] = [5, 3, 2, 0].map(daily => ({
  last: 1,
  hourly: 0,
  daily,
  weekly: 0,
}))
/** The fraction of the disk that the history of all applications may use together. */
const BUDGET_SHARE = 1 / 4
/** A disk is short of space if less than this fraction is free. */
const FREE_SHARE_MIN = 1 / 4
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
  return groupByVolume(snapshots).flatMap(all => {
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
 * Deletes one application's older snapshots until they fit into its space budget. A history within the
 * budget is never touched, so another program that fills the disk can't cause snapshots to be deleted.
 * Every application is also guaranteed an equal share of the total budget, however large the other
 * applications' backups are.
 * @param others The backups of the other applications on this host.
 * @returns true if it deleted a snapshot that `DEFAULT_RETENTION` would have kept
 */
export async function pruneToDiskBudget(
  backups: { read(): Store; forget(snapshots: readonly Snapshot[]): Promise<void> },
  others: readonly Store[],
  readDisk: () => Disk,
): Promise<boolean> {
  const { totalBytes } = readDisk()
  const budget = totalBytes * BUDGET_SHARE
  const unused = budget - sumOf(others, store => estimateHistoryBytes(store, totalBytes))
  const ownBudget = Math.max(unused, budget / (others.length + 1))
  let isShortened = false
  for (const policy of [DEFAULT_RETENTION, ...THINNER_POLICIES, ...LAST_RESORTS]) {
    const store = backups.read()
    const historyBytes = estimateHistoryBytes(store, totalBytes)
    if (historyBytes <= ownBudget) break
    // The next backup is probably as large as an average one, and may only use half of the free space.
    const neededBytes = Math.max(
      totalBytes * FREE_SHARE_MIN,
      (2 * historyBytes) / (store.snapshots.length - 1),
    )
    if (LAST_RESORTS.includes(policy) && readDisk().freeBytes >= neededBytes) break
    const expired = findExpiredSnapshots(policy, store.snapshots)
    if (expired.length === 0) continue
    await backups.forget(expired)
    isShortened ||= policy !== DEFAULT_RETENTION
  }
  return isShortened
}

/**
 * Estimates the disk space that deleting snapshots could free. That excludes the pinned snapshots and the
 * latest one of each volume, whose sizes can only be approximated by the size of their volume, because
 * snapshots share data.
 */
function estimateHistoryBytes({ bytes, snapshots }: Store, diskBytes: number): number {
  const pinned = snapshots.filter(({ isPinned }) => isPinned)
  const latest = groupByVolume(snapshots).flatMap(([first]) => (first?.isPinned ? [] : (first ?? [])))
  // Another host can claim any size for its snapshot, but no backup may use more than half of the disk.
  return Math.max(0, bytes - sumOf(pinned, 'bytes') - Math.min(sumOf(latest, 'bytes'), diskBytes / 2))
}

function groupByVolume(snapshots: readonly Snapshot[]): Snapshot[][] {
  return [...Map.groupBy(snapshots, ({ volume, ip }) => `${volume} ${ip}`).values()]
}
