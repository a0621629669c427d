import { parseDuration, UsageError } from '../../base/tools/index.ts'
import { formatLocalIso } from '../output/local-time.ts'

/** Examples of the accepted time formats, for use in help texts. */
export const TIME_EXAMPLES = '10m (ago), 12:03:07 (today), yesterday, 2026-11-21T12:03:07'

const DAY_MS = 24 * 3_600_000
const FORMATS =
  '12:03:07 (today), 2026-11-21T12:03:07 (optionally with a time zone), yesterday or 10m (ten minutes ago)'

/**
 * Parses a time in one of these formats:
 * - a relative time: `10m`, `-10m` or `10 minutes ago`
 * - a time of day, meaning today: `12:03` or `12:03:07.5`
 * - `today` or `yesterday`, meaning the start of that day
 * - an ISO 8601 date, with or without a time
 *
 * A time without a time zone is interpreted as local time.
 * @returns milliseconds since 1970
 * @throws UsageError if `text` isn't a time, or if the time is in the future
 */
export function parseTime(option: string, text: string, nowMs: number): number {
  const ms = parseAgo(text, nowMs) ?? parseDayOrClockTime(text, nowMs) ?? parseDate(text)
  if (ms === undefined || Number.isNaN(ms))
    throw new UsageError(`${option}: "${text}" is not a time; use a form such as ${FORMATS}`)
  if (ms > nowMs)
    throw new UsageError(
      `${option}: ${text} is in the future; for an earlier day, include the date, as in 2026-11-21T12:03:07`,
    )
  return Math.max(0, ms) // `99999d` would be before 1970
}

function parseAgo(text: string, nowMs: number): number | undefined {
  if (text === 'now') return nowMs
  const age = text
    .replace(/^-/, '')
    .replace(/^(\d+) ?(s|m|h|d)(?:ec|econd|in|inute|our|ay)?s? ago$/, '$1$2')
  const [, days] = /^(\d{1,5})d$/.exec(age) ?? [] // `parseDuration` doesn't support days
  const agoMs = days === undefined ? parseDuration(age) : Number(days) * DAY_MS
  return agoMs === undefined ? undefined : nowMs - agoMs
}

function parseDayOrClockTime(text: string, nowMs: number): number | undefined {
  const midnight = new Date(new Date(nowMs).setHours(0, 0, 0, 0))
  if (text === 'today') return midnight.getTime()
  if (text === 'yesterday') return midnight.setDate(midnight.getDate() - 1)
  const [, hours, minutes, seconds = '0'] =
    /^(\d{1,2}):(\d\d)(?::(\d\d(?:\.\d{1,3})?))?$/.exec(text) ?? []
  if (hours === undefined) return undefined
  if (Number(hours) > 23 || Number(minutes) > 59 || Number(seconds) >= 60) return undefined
  return new Date(nowMs).setHours(Number(hours), Number(minutes), 0, Math.round(Number(seconds) * 1000))
}

/**
 * Parses an ISO 8601 date with an optional time. A date without a time means local midnight, whereas
 * `Date.parse` alone would assume UTC.
 */
function parseDate(text: string): number | undefined {
  const format = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d(?::\d\d(?:\.\d{1,6})?)?)(Z|[+-]\d\d:\d\d)?)?$/
  const [, date, time = '00:00', zone = ''] = format.exec(text) ?? []
  return date === undefined ? undefined : Date.parse(`${date}T${time}${zone}`)
}

/**
 * Formats a timestamp as `12:03:07.123` if it is from today, and as `2026-11-20 12:03:07.123`
 * otherwise. The `--at` option accepts both formats.
 */
export function formatTime(ms: number, nowMs: number): string {
  const text = formatLocalIso(ms)
  const today = formatLocalIso(nowMs).slice(0, 10)
  return text.startsWith(today) ? text.slice(11) : text.replace('T', ' ')
}
