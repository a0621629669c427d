import { expect, test } from 'vitest'
import { service } from './schema.ts'
import { computeNextRunMs } from './schedule.ts'

/**
 * Returns the first `count` times after `after` at which the schedule is due. Both `after` and the
 * results are in UTC.
 */
function timesAfter(after: string, schedule: string, timezone: string, count: number): string[] {
  let ms = Date.parse(`${after}Z`)
  return Array.from({ length: count }, () => {
    ms = computeNextRunMs(schedule, timezone, ms) ?? 0
    return new Date(ms).toISOString().slice(0, 16)
  })
}

test.each([
  [
    'at the right time in UTC',
    '@daily',
    'UTC',
    '2027-01-01T00:00',
    '2027-01-02T00:00 2027-01-03T00:00',
  ],
  [
    'at the right time in another time zone',
    '0 3 * * *',
    'Asia/Kolkata',
    '2027-01-01T00:00',
    '2027-01-01T21:30 2027-01-02T21:30',
  ],
  [
    'on either its day of the month or its day of the week',
    '0 0 2 * fri',
    'UTC',
    '2027-01-01T00:00',
    '2027-01-02T00:00 2027-01-08T00:00',
  ],
  [
    'right after daylight saving time skips its time',
    '30 2 * * *',
    'Europe/Berlin',
    '2027-03-27T02:00',
    '2027-03-28T01:00 2027-03-29T00:30',
  ],
  [
    'only once if daylight saving time skips several of its times',
    '0,20 2 * * *',
    'Europe/Berlin',
    '2027-03-27T03:00',
    '2027-03-28T01:00 2027-03-29T00:00',
  ],
  [
    'right after daylight saving time skips midnight',
    '@daily',
    'America/Havana',
    '2027-03-13T06:00',
    '2027-03-14T05:00 2027-03-15T04:00',
  ],
  [
    'only once in an hour that repeats when daylight saving time ends',
    '30 2 * * *',
    'Europe/Berlin',
    '2027-10-30T02:00',
    '2027-10-31T00:30 2027-11-01T01:30',
  ],
  [
    'only on the next day if it is checked during the repeat of its hour',
    '30 2 * * *',
    'Europe/Berlin',
    '2027-10-31T01:10',
    '2027-11-01T01:30',
  ],
  [
    'at the right time a year ahead',
    '30 2 31 10 *',
    'Europe/Berlin',
    '2027-01-01T00:00',
    '2027-10-31T00:30 2028-10-31T01:30',
  ],
  [
    'in both occurrences of a repeated hour if it runs every hour',
    '*/30 * * * *',
    'Europe/Berlin',
    '2027-10-31T00:00',
    '2027-10-31T00:30 2027-10-31T01:00 2027-10-31T01:30 2027-10-31T02:00',
  ],
  [
    'every hour across the start of daylight saving time',
    '30 * * * *',
    'Europe/Berlin',
    '2027-03-28T00:00',
    '2027-03-28T00:30 2027-03-28T01:30 2027-03-28T02:30',
  ],
])('a schedule is due %s', (_title, schedule, timezone, after, times) => {
  expect(timesAfter(after, schedule, timezone, times.split(' ').length).join(' ')).toBe(times)
})

test.each([
  [{ schedule: '0 3 * *' }, 'with five fields'],
  [{ schedule: '61 3 * * *' }, 'with five fields'],
  [{ schedule: '@reboot' }, 'with five fields'],
  [{ schedule: '2027-01-01T03:00:00' }, 'with five fields'],
  [{ schedule: '0 3 30 2 *' }, 'never matches any date'],
  [{ schedule: '@daily', timezone: 'Berlin' }, 'must be a time zone'],
  [{ timezone: 'UTC' }, 'needs a "schedule"'],
  [{ schedule: '@daily', scale: 2 }, 'long-running services'],
  [{ schedule: '@daily', restart: { when: 'on-failure' } }, 'never restarted'],
])('a service with %j is refused', (settings, message) => {
  expect(service.safeParse({ command: 'true', ...settings }).error?.issues[0]?.message).toContain(
    message,
  )
})
