import { expect, test } from 'vitest'
import { sampleOf } from '../../../../test/support/sample-traffic.ts'
import type { AccessRecord } from '../../../balancer/haproxy/index.ts'
import { TrafficWatch } from './traffic-watch.ts'

/**
 * Returns the alerts after the given seconds of traffic. Each second consists of its number of
 * requests, followed by each client's number of failures.
 */
function alertsAfter(...seconds: (readonly [requests: number, ...failures: number[]])[]) {
  const watch = new TrafficWatch()
  for (const [index, [requests, ...failures]] of seconds.entries()) {
    const failedByClient = new Map(failures.map((count, visitor) => [String(visitor), count]))
    const failed = failures.reduce((sum, count) => sum + count, 0)
    watch.add(
      index * 1_000,
      sampleOf({ web: { requests, failed, failedByClient } }, { atMs: index * 1_000 }),
    )
  }
  return watch.alerts
}
const quiet = (seconds: number) => Array.from({ length: seconds }, () => [0] as const)

test('failures are widespread only if they affect several clients, no matter how much one client sends', () => {
  expect(alertsAfter([20, 2, 2, 2])).toMatchObject([{ requests: 20, failed: 6, isWidespread: true }])
  expect(alertsAfter([1_000, 1_000])).toMatchObject([{ isWidespread: false }])
  expect(alertsAfter([1_000, 990, 1, 1])).toMatchObject([{ isWidespread: false }])
  expect(alertsAfter([9_000, 8_980, 5, 5])).toMatchObject([{ isWidespread: true }])
})

test('neither two failures nor a tiny share of failures raises an alert', () => {
  expect([...alertsAfter([2, 2]), ...alertsAfter([1_000, 3, 3, 3])]).toEqual([])
})

test('on a quiet site, failures count for a minute, or until enough requests have succeeded', () => {
  expect(alertsAfter([1, 1], ...quiet(20), [1, 1], ...quiet(20), [1, 1])).toHaveLength(1)
  expect(alertsAfter([3, 3], ...quiet(60))).toEqual([])
  expect(alertsAfter([3, 3], ...quiet(10), [20])).toEqual([])
})

test('the alert about a page that keeps failing stays active through a short lull in requests for it', () => {
  const failing = Array.from({ length: 20 }, (_, second) => [3, second % 2] as const)
  const lull = Array.from({ length: 10 }, () => [3] as const)
  expect(alertsAfter(...failing, ...lull)).toMatchObject([{ failed: 10 }])
  expect(alertsAfter(...failing.slice(0, 8), ...lull)).toEqual([])
  expect(alertsAfter(...failing, ...lull, ...lull)).toEqual([])
})

test("shell syntax in a client's request path never ends up in an alert", () => {
  const request = { atMs: 1_000, method: 'GET', path: '/$(evil)', durationMs: 2_000, pool: 'web' }
  const earlyEnds = [{ ...request, ending: 'CH', status: 400, server: 'web-1' } as AccessRecord]
  const watch = new TrafficWatch()
  watch.add(0, sampleOf({ web: { requests: 4, failed: 4 } }, { earlyEnds, wallMs: 1_000 }))
  expect(watch.alerts).toMatchObject([{ cause: { requests: ['GET /__evil_'] } }])
})

test('many requests that HAProxy cannot parse raise an alert, but a few do not', () => {
  const watch = new TrafficWatch()
  const codesAfter = (atMs: number, count: number) => {
    const earlyEnds = Array.from(
      { length: count },
      () => ({ method: '<BADREQ>', ending: 'PR', status: 400 }) as never,
    )
    watch.add(atMs, sampleOf({}, { earlyEnds, wallMs: atMs }))
    return watch.alerts.map(({ code }) => code)
  }
  expect(codesAfter(1_000, 3)).toEqual([])
  expect(codesAfter(2_000, 20)).toEqual(['request-too-large'])
  expect(codesAfter(700_000, 0)).toEqual([])
})

test('clients that a default limit refused are named in one alert, and raise no other alert', () => {
  const watch = new TrafficWatch()
  const alertsWith = (atMs: number, client: string, count: number, isLimited = true) => {
    const request = {
      atMs,
      client,
      pool: 'web',
      method: 'POST',
      ending: 'PR',
      status: 429,
      isLimited,
    } as AccessRecord
    const limited = isLimited ? count : 0
    const web = { requests: count, failed: limited, limited }
    watch.add(atMs, sampleOf({ web }, { earlyEnds: Array(count).fill(request), wallMs: atMs }))
    return watch.alerts
  }
  expect(alertsWith(1_000, '203.0.113.1', 90, false)).toEqual([])
  expect(alertsWith(1_500, '203.0.113.3', 1)).toHaveLength(1)
  expect(alertsWith(2_000, '203.0.113.2', 60)).toEqual([
    {
      code: 'client-limited',
      address: '203.0.113.2',
      pool: 'web',
      offence: 'refused',
      others: ['203.0.113.3'],
    },
  ])
  expect(alertsWith(700_000, '', 0)).toEqual([])
})

test('a late sample does not resolve the alert (O33)', () => {
  const watch = new TrafficWatch()
  watch.add(0, sampleOf({ web: { requests: 20, failed: 20 } }, { atMs: 0 }))
  watch.add(1_000, undefined)
  expect(watch.alerts).toMatchObject([{ code: 'requests-fail' }])
})

test('the alert lasts for as long as the status counts only failed requests, however few they are', () => {
  const watch = new TrafficWatch()
  const alertsAt = (atMs: number, now: object, requests: number, failed: number) => {
    watch.add(atMs, sampleOf({ web: now }, { atMs }), () => ({ web: { requests, failed } }))
    return watch.alerts
  }
  const idle = { requests: 0 }
  const alert = { code: 'all-requests-fail', pool: 'web', failed: 1 }
  expect(alertsAt(0, idle, 0, 0)).toEqual([])
  expect(alertsAt(900_000, { requests: 1, failed: 1 }, 1, 1)).toMatchObject([alert])
  expect(alertsAt(1_190_000, idle, 1, 1)).toMatchObject([alert])
  expect(alertsAt(1_191_000, { requests: 1 }, 2, 1)).toEqual([])
})
