/** Decides which volumes are backed up, how, and when. Does no I/O. */
import { isBindMount, normalizePath } from '../../host/volumes/index.ts'
import type { Volume } from '../applications/schema.ts'
import type { BackupSettings, Run, Snapshot } from './schema.ts'

export const HOUR_MS = 3_600_000
export const DAY_MS = 24 * HOUR_MS
/**
 * The number of consecutive failures after which a task counts as failing. Single failures are normal,
 * for example when a dump aborts to let a query through or the database restarts.
 */
export const FAILURES_MIN = 3
export const INTERVAL_MS = 900_000
export const VERIFY_INTERVAL_MS = 7 * DAY_MS
/** A volume's first test restore waits this long after its first backup, when the deploy is over. */
const FIRST_VERIFY_MS = 600_000
const RETRY_MS = 60_000
/** The time of day at which daily tasks run, in milliseconds after midnight UTC. */
const NIGHT_MS = 3 * HOUR_MS
/**
 * The largest fraction of the time that one task may spend running. A slow task therefore runs less
 * often.
 */
const TIME_SHARE = 1 / 20
/** The extra time, in addition to two backup intervals, before a backup counts as late. */
const GRACE_MS = 300_000

/** The volume name of the snapshots of everything that an application wrote outside its volumes on one host. */
export const WRITTEN_FILES = 'written:ALL'

/** The maximum tolerated difference between two hosts' clocks. */
export const SKEW_MS_MAX = 300_000

/**
 * Returns true if the volume should be backed up. A bind mount is only backed up if `include` lists it,
 * because it can be huge, such as a whole disk of videos.
 */
export function isBackedUp(
  volume: string,
  { exclude, include }: Pick<BackupSettings, 'exclude' | 'include'>,
): boolean {
  const isIn = (names: readonly string[]) => names.map(normalizePath).includes(volume)
  return !isIn(exclude) && (!isBindMount(volume) || isIn(include))
}

/**
 * Returns true if a backup task should run now. A failed task is retried with exponential backoff, and
 * a slow task runs less often.
 */
export function isTaskDue(last: Run | undefined, intervalMs: number, nowMs: number): boolean {
  if (last === undefined || nowMs < last.startMs) return true
  const { startMs, durationMs, failures } = last
  const usualMs = intervalMs === DAY_MS ? DAY_MS - ((startMs - NIGHT_MS) % DAY_MS) : intervalMs
  const pauseMs = failures > 0 ? Math.min(usualMs, RETRY_MS * 2 ** (failures - 1)) : usualMs
  // A slow run delays the next one in proportion to its duration (see `TIME_SHARE`). After a failure,
  // limit that delay, so that a run that hung for an hour doesn't block backups for a day.
  const restMs = Math.min(durationMs / TIME_SHARE, failures > 0 ? durationMs + HOUR_MS : Infinity)
  return nowMs >= startMs + Math.max(pauseMs, restMs)
}

/**
 * Returns true if a volume should be restored as a test now: soon after its first backup, and then weekly.
 * @param last the last test, whose `digest` is only set if a test has passed
 */
export function isTestRestoreDue(
  snapshots: readonly Snapshot[],
  { name, ip, generation }: Pick<Volume, 'name' | 'ip' | 'generation'>,
  last: Run | undefined,
  nowMs: number,
): boolean {
  if (last?.failures || last?.digest) return isTaskDue(last, VERIFY_INTERVAL_MS, nowMs)
  return snapshots.some(
    each =>
      each.volume === name &&
      each.ip === ip &&
      each.generation === generation &&
      each.storedMs > (last?.startMs ?? 0) &&
      each.storedMs + FIRST_VERIFY_MS <= nowMs,
  )
}

/**
 * Returns true if the last backup is older than two intervals plus a grace period. A slow backup runs
 * less often (see `TIME_SHARE`), so a longer interval is used for it.
 * @param sinceMs The time of the last backup or, if there is none, the earliest time at which one could
 *   have been made.
 */
export function isBackupLate(
  sinceMs: number,
  intervalMs: number,
  last: Run | undefined,
  nowMs: number,
): boolean {
  const slowMs = last?.failures === 0 ? last.durationMs / TIME_SHARE : 0
  return nowMs > sinceMs + 2 * Math.max(intervalMs, slowMs) + GRACE_MS
}

/**
 * Returns the latest regular backup of the volume's current generation, or undefined if there is none.
 * @param snapshots Sorted newest first.
 */
export function findLatestBackup<T extends Snapshot>(
  snapshots: readonly T[],
  { name, ip, generation }: Pick<Volume, 'name' | 'ip' | 'generation'>,
): T | undefined {
  return snapshots.find(
    each => !each.reason && each.volume === name && each.ip === ip && each.generation === generation,
  )
}
