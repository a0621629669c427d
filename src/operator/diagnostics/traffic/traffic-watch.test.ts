import { expect, test } from 'vitest'
import { sampleOf } from '../../../../test/support/sample-traffic.ts'
import type { AccessRecord } from '../../../balancer/haproxy/index.ts'
import { TrafficWatch } from './traffic-watch.ts'

const GAVE_UP = { ending: 'CH', status: 400, isStalledUpload: false }
const STALLED = { ending: 'sH', status: 504, isStalledUpload: true }

/** Returns the watch after a second in which 4 of 10 requests have ended in this way. */
function watchAfter(end: typeof GAVE_UP, clients: readonly string[], isAnswering = true): TrafficWatch {
  const request = { atMs: 1_000, method: 'GET', path: '/$(evil)', durationMs: 2_000, isSuspect: false }
  const earlyEnds = clients.map(
    (client): AccessRecord => ({ ...request, ...end, client, pool: 'web', server: 'web-1' }),
  )
  const web = {
    requests: 10,
    failed: 4,
    abandoned: end === GAVE_UP ? 4 : 0,
    responses: isAnswering ? 6 : 0,
  }
  const watch = new TrafficWatch()
  watch.add(1_000, sampleOf({ web }, { earlyEnds }), 0)
  return watch
}

const failsOften = (watch: TrafficWatch) => watch.outcomes()[0]?.failsOften

test('one visitor who gives up or stalls is no reason for a pager, but several are, and so is a silent pool', () => {
  const [same, different] = [
    ['a', 'a', 'a', 'a'],
    ['a', 'b', 'c', 'd'],
  ]
  for (const end of [GAVE_UP, STALLED])
    expect([failsOften(watchAfter(end, same)), failsOften(watchAfter(end, different))]).toEqual([
      false,
      true,
    ])
  expect(failsOften(watchAfter(GAVE_UP, same, false))).toBe(true)
})

test("a sentence has nothing from a visitor's path that a shell would run", () => {
  expect(watchAfter(GAVE_UP, ['a']).alerts()).toMatchObject([{ cause: { requests: ['GET /__evil_'] } }])
})

test('many requests that HAProxy cannot read raise an alert, and a few do not', () => {
  const watch = new TrafficWatch()
  const codesAfter = (atMs: number, count: number) => {
    const earlyEnds = Array.from(
      { length: count },
      () => ({ method: '<BADREQ>', ending: 'PR', status: 400 }) as never,
    )
    watch.add(atMs, sampleOf({}, { earlyEnds }), 0)
    return watch.alerts().map(({ code }) => code)
  }
  expect(codesAfter(1_000, 3)).toEqual([])
  expect(codesAfter(2_000, 20)).toEqual(['request-too-large'])
  expect(codesAfter(700_000, 0)).toEqual([])
})
