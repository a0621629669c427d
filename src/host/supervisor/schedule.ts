/** Parses a service's `schedule` and computes when it is due. This file does no I/O. */
import { Cron } from 'croner'
import { messageOf } from '../../base/tools/index.ts'

const SCHEDULE_RULE = 'must be a cron expression with five fields, such as "0 3 * * *", or @daily'
const HOUR_MS = 3_600_000
/**
 * How far to look before and after a local time to detect a clock change. One day is safe, because no
 * time zone changes its offset twice within a day.
 */
const DAY_MS = 86_400_000
/** An arbitrary fixed date, used to validate schedules and time zones. */
const ANY_DAY_MS = Date.UTC(2026, 0, 1)

const zoneFormats = new Map<string, Intl.DateTimeFormat>()

/** Returns an error message if `schedule` isn't a usable cron expression, or undefined if it is. */
export function findScheduleProblem(schedule: string): string | undefined {
  if (/^(CRON_)?TZ=/.test(schedule))
    return 'must not include a time zone. Use the timezone setting instead'
  // Check the format first, because the cron library would also accept a date, or an extra field for
  // the year.
  if (!/^(@[a-z]+|[\w*,/#-]+( +[\w*,/#-]+){4,5})$/.test(schedule)) return SCHEDULE_RULE
  try {
    return computeNextRunMs(schedule, 'UTC', ANY_DAY_MS) === undefined
      ? 'never matches any date'
      : undefined
  } catch (failure) {
    return `${SCHEDULE_RULE}: ${messageOf(failure).replace(/^CronPattern: /, '')}`
  }
}

export function isTimeZone(name: string): boolean {
  try {
    return computeNextRunMs('@daily', name, ANY_DAY_MS) !== undefined
  } catch {
    return false
  }
}

/**
 * Returns the first time after `afterMs` at which the schedule is due, or undefined if there is none.
 *
 * If the clocks go forward and skip a scheduled time, it is due at the end of the gap. If the clocks go
 * back and repeat a scheduled time, it is due only once, unless the schedule matches every hour.
 */
export function computeNextRunMs(
  schedule: string,
  timezone: string,
  afterMs: number,
): number | undefined {
  // Local times are passed to the library as if they were UTC.
  const cron = new Cron(schedule, { utcOffset: 0 })
  const nextLocal = (localMs: number) => cron.nextRun(new Date(localMs))?.getTime()
  const offsetAt = (ms: number) => computeUtcOffsetMs(timezone, ms)
  const hasAllHours = /(^@hourly|\*( +\S+){3})$/.test(schedule)
  for (const offsetMs of hasAllHours ? [offsetAt(afterMs), offsetAt(afterMs + HOUR_MS)] : []) {
    const dueMs = (nextLocal(afterMs + offsetMs) ?? Number.POSITIVE_INFINITY) - offsetMs
    if (dueMs <= afterMs + HOUR_MS && offsetAt(dueMs) === offsetMs) return dueMs
  }
  let localMs = nextLocal(afterMs + offsetAt(afterMs))
  while (localMs !== undefined && localTimeToEpochMs(localMs, offsetAt) <= afterMs)
    localMs = nextLocal(localMs)
  return localMs && localTimeToEpochMs(localMs, offsetAt)
}

/**
 * Converts a local time to the first moment at which the time zone's clocks show that time or a later
 * one.
 */
function localTimeToEpochMs(localMs: number, offsetAt: (ms: number) => number): number {
  const before = offsetAt(localMs - DAY_MS)
  const after = offsetAt(localMs + DAY_MS)
  if (offsetAt(localMs - before) === before) return localMs - before
  let ms = localMs - after
  while (offsetAt(ms) !== after && ms < localMs - before) ms += 60_000 - (ms % 60_000)
  return ms
}

/**
 * Returns the time zone's offset from UTC at the moment `ms`, in milliseconds.
 * @throws RangeError if the time zone is unknown
 */
function computeUtcOffsetMs(timeZone: string, ms: number): number {
  if (timeZone === 'UTC') return 0 // Avoid `Intl`, which would load its tables into the agent's memory.
  const format =
    zoneFormats.get(timeZone) ?? new Intl.DateTimeFormat('en', { timeZone, timeZoneName: 'longOffset' })
  zoneFormats.set(timeZone, format)
  const [, sign, hours = 0, minutes = 0] = /GMT([+-])(\d+):(\d+)/.exec(format.format(ms)) ?? []
  return (sign === '-' ? -1 : 1) * (Number(hours) * 60 + Number(minutes)) * 60_000
}
