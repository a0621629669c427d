/** Says which volumes are backed up, in which way, and when. Pure. */
import { envOf, isWithin, plainPath, serverMountsOf } from '../../host/supervisor/index.ts'
import type { ReleasedService, Volume } from '../applications/schema.ts'
import type { BackupSettings, Method, Run, Snapshot } from './schema.ts'

export const HOUR_MS = 3_600_000
export const DAY_MS = 24 * HOUR_MS
/** A dump that has yielded, or a database that restarts, is no fault. So only this many failures in a row count. */
export const FAILURES_MIN = 3
const INTERVAL_MS = 900_000
const RETRY_MS = 60_000
/** A daily task runs at this time of the day, in UTC. */
const NIGHT_MS = 3 * HOUR_MS
/** A task takes at most this share of the time. */
const TIME_SHARE = 1 / 20
/** A snapshot may take this long on its way, besides two intervals. */
const GRACE_MS = 300_000

/** A path of the host can be a whole disk of films, so it is copied only on request. */
export function isBackedUp(
  volume: string,
  { exclude, include }: Pick<BackupSettings, 'exclude' | 'include'>,
): boolean {
  const isIn = (names: readonly string[]) => names.map(plainPath).includes(volume)
  return !isIn(exclude) && (!volume.startsWith('/') || isIn(include))
}

/** Returns the service that runs a database server on a volume. */
export function serverOn(
  source: string,
  services: readonly ReleasedService[],
): ReleasedService | undefined {
  return services.find(service => serverMountsOf(service).some(mount => mount.source === source))
}

export function methodOf(source: string, services: readonly ReleasedService[]): Method {
  const server = serverOn(source, services)
  if (server === undefined) return 'files'
  const { target = '' } = serverMountsOf(server).find(mount => mount.source === source) ?? {}
  if (target === '/var/lib/mysql') return 'mysql'
  const isPostgres =
    isWithin('/var/lib/postgresql', target) || isWithin(target, envOf(server)['PGDATA'] ?? '')
  return isPostgres ? 'postgres' : 'paused'
}

export function isDump(method: Method): method is 'postgres' | 'mysql' {
  return method === 'postgres' || method === 'mysql'
}

export function intervalOf(method: Method, { interval }: Pick<BackupSettings, 'interval'>): number {
  return interval ?? (method === 'paused' ? DAY_MS : INTERVAL_MS)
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

/** Returns the last snapshot of this generation of a volume. */
export function latestOf(
  snapshots: readonly Snapshot[],
  { name, ip, generation }: Volume,
): Snapshot | undefined {
  return snapshots.find(
    each => each.volume === name && each.ip === ip && each.generation === generation,
  )
}
