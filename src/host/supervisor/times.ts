/** Reads a `schedule`, and finds its times. Pure. */
import { Cron } from 'croner'
import { messageOf } from '../../base/tools/index.ts'

const SCHEDULE_RULE = 'must be a cron expression with five fields, such as "0 3 * * *", or @daily'
const HOUR_MS = 3_600_000
/** No time zone changes its offset twice within this time. */
const DAY_MS = 86_400_000
/** The start of a day, for questions about a schedule that do not depend on the date. */
const ANY_DAY_MS = Date.UTC(2026, 0, 1)

const zoneFormats = new Map<string, Intl.DateTimeFormat>()

export function scheduleProblem(schedule: string): string | undefined {
  if (/^(CRON_)?TZ=/.test(schedule))
    return 'must not include a time zone. Use the timezone setting instead'
  // The library would also take a date, and a field for the year.
  if (!/^(@[a-z]+|[\w*,/#-]+( +[\w*,/#-]+){4,5})$/.test(schedule)) return SCHEDULE_RULE
  try {
    return nextTimeOf(schedule, 'UTC', ANY_DAY_MS) === undefined ? 'never matches any date' : undefined
  } catch (failure) {
    return `${SCHEDULE_RULE}: ${messageOf(failure).replace(/^CronPattern: /, '')}`
  }
}

export function isTimeZone(name: string): boolean {
  try {
    return nextTimeOf('@daily', name, ANY_DAY_MS) !== undefined
  } catch {
    return false
  }
}

/**
 * Returns the first time of a schedule after `afterMs`. A local time that does not exist comes at the end of the
 * gap. One that exists twice comes once, unless the schedule has all hours.
 */
export function nextTimeOf(schedule: string, timezone: string, afterMs: number): number | undefined {
  const cron = new Cron(schedule, { utcOffset: 0 }) // it gets local times as if they were UTC
  const nextLocal = (localMs: number) => cron.nextRun(new Date(localMs))?.getTime()
  const offsetAt = (ms: number) => offsetMsAt(timezone, ms)
  const hasAllHours = /(^@hourly|\*( +\S+){3})$/.test(schedule)
  for (const offsetMs of hasAllHours ? [offsetAt(afterMs), offsetAt(afterMs + HOUR_MS)] : []) {
    const dueMs = (nextLocal(afterMs + offsetMs) ?? Number.POSITIVE_INFINITY) - offsetMs
    if (dueMs <= afterMs + HOUR_MS && offsetAt(dueMs) === offsetMs) return dueMs
  }
  let localMs = nextLocal(afterMs + offsetAt(afterMs))
  while (localMs !== undefined && firstMomentOf(localMs, offsetAt) <= afterMs)
    localMs = nextLocal(localMs)
  return localMs && firstMomentOf(localMs, offsetAt)
}

/** Returns the first moment at which the clocks of a zone show a local time, or a later one. */
function firstMomentOf(localMs: number, offsetAt: (ms: number) => number): number {
  const [before, after] = [offsetAt(localMs - DAY_MS), offsetAt(localMs + DAY_MS)]
  if (offsetAt(localMs - before) === before) return localMs - before
  let ms = localMs - after
  while (offsetAt(ms) !== after && ms < localMs - before) ms += 60_000 - (ms % 60_000)
  return ms
}

/** @throws RangeError for an unknown zone */
function offsetMsAt(timeZone: string, ms: number): number {
  if (timeZone === 'UTC') return 0 // `Intl` would load its tables into the agent
  const format =
    zoneFormats.get(timeZone) ?? new Intl.DateTimeFormat('en', { timeZone, timeZoneName: 'longOffset' })
  zoneFormats.set(timeZone, format)
  const [, sign, hours = 0, minutes = 0] = /GMT([+-])(\d+):(\d+)/.exec(format.format(ms)) ?? []
  return (sign === '-' ? -1 : 1) * (Number(hours) * 60 + Number(minutes)) * 60_000
}
