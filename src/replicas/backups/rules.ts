/** Says which volumes are backed up, in which way, and when. Pure. */
import { isBindMount, plainPath } from '../../host/volumes/index.ts'
import type { Engine } from '../../host/volumes/schema.ts'
import type { Volume } from '../applications/schema.ts'
import type { BackupSettings, Run, Snapshot } from './schema.ts'

export const HOUR_MS = 3_600_000
export const DAY_MS = 24 * HOUR_MS
/** A dump that has yielded, or a database that restarts, is no fault. So only this many failures in a row count. */
export const FAILURES_MIN = 3
export const INTERVAL_MS = 900_000
const RETRY_MS = 60_000
/** A daily task runs at this time of the day, in UTC. */
const NIGHT_MS = 3 * HOUR_MS
/** A task takes at most this share of the time. */
const TIME_SHARE = 1 / 20
/** A snapshot may take this long on its way, besides two intervals. */
const GRACE_MS = 300_000

/** Two hosts' clocks may differ by this much. */
export const SKEW_MS_MAX = 300_000

/** A bind mount can be a whole disk of films, so it is copied only on request. */
export function isBackedUp(
  volume: string,
  { exclude, include }: Pick<BackupSettings, 'exclude' | 'include'>,
): boolean {
  const isIn = (names: readonly string[]) => names.map(plainPath).includes(volume)
  return !isIn(exclude) && (!isBindMount(volume) || isIn(include))
}

export function intervalOf(engine: Engine, { interval }: Pick<BackupSettings, 'interval'>): number {
  return interval ?? (engine === 'paused' ? DAY_MS : INTERVAL_MS)
}

export function isDue(last: Run | undefined, intervalMs: number, nowMs: number): boolean {
  if (last === undefined || nowMs < last.startMs) return true
  const { startMs, durationMs, failures } = last
  const usualMs = intervalMs === DAY_MS ? DAY_MS - ((startMs - NIGHT_MS) % DAY_MS) : intervalMs
  const pauseMs = failures > 0 ? Math.min(usualMs, RETRY_MS * 2 ** (failures - 1)) : usualMs
  // A run that has hung for an hour must not cost the backups of a day.
  const restMs = Math.min(durationMs / TIME_SHARE, failures > 0 ? durationMs + HOUR_MS : Infinity)
  return nowMs >= startMs + Math.max(pauseMs, restMs)
}

/** @param sinceMs the time of the last copy, or else of the first chance for one */
export function isLate(
  sinceMs: number,
  intervalMs: number,
  last: Run | undefined,
  nowMs: number,
): boolean {
  const slowMs = last?.failures === 0 ? last.durationMs / TIME_SHARE : 0
  return nowMs > sinceMs + 2 * Math.max(intervalMs, slowMs) + GRACE_MS
}

/** Returns the last backup of this generation of a volume. @param snapshots the newest first */
export function latestOf(
  snapshots: readonly Snapshot[],
  { name, ip, generation }: Pick<Volume, 'name' | 'ip' | 'generation'>,
): Snapshot | undefined {
  return snapshots.find(
    each => !each.reason && each.volume === name && each.ip === ip && each.generation === generation,
  )
}
