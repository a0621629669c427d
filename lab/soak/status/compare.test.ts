import { expect, test } from 'vitest'
import type { Status } from '../../../src/cluster/api/index.ts'
import { objectionTo, objectionToPager, type Request, type Truth } from './compare.ts'

/** All requests of lb-1 fail from second 100 to 130. Its agent does not run from 200 to 230. */
const TRUTH: Truth = {
  requests: Array.from({ length: 300 }, (_, second) => ({
    balancer: 'lb-1',
    pool: 'web',
    sinceMs: second * 1_000,
    untilMs: second * 1_000 + 5,
    error: second >= 100 && second < 130 ? 'status 502' : undefined,
  })),
  faults: [],
  gaps: [{ balancer: 'lb-1', sinceMs: 200_000, untilMs: 230_000 }],
}

test.each<[number, Status, string | undefined]>([
  [50, 'ok', undefined],
  [50, 'unknown', 'although the agent ran'],
  [105, 'ok', 'while requests fail'],
  [120, 'degraded', 'not `outage`'],
  [140, 'outage', undefined],
  [151, 'outage', '20 s after'],
  [210, 'ok', 'without an agent'],
  [210, 'unknown', undefined],
])('at second %i, the run answers the status %s with: %s', (second, status, objection) => {
  const summary = { status, title: status === 'ok' ? 'All is well.' : '', impact: '', detail: '' }
  const found = objectionTo(
    { atMs: second * 1_000, balancer: 'lb-1', source: 'history', summary },
    TRUTH,
  )
  expect(found).toEqual(objection && expect.stringContaining(objection))
})

test('the run objects to a pager that stays silent, and to one that gets no all-clear', () => {
  expect(objectionToPager(128_000, 'lb-1', 'ok', TRUTH)).toContain('has not told')
  expect(objectionToPager(170_000, 'lb-1', 'outage', TRUTH)).toContain('no all-clear')
})

test('a fault that is over does not shorten the time to notice the next one', () => {
  const failsAgain = (request: Request) =>
    request.sinceMs >= 141_000 ? { ...request, error: 'no response in time' } : request
  const faults = [{ sinceMs: 137_000, untilMs: 300_000 }]
  const truth = { ...TRUTH, requests: TRUTH.requests.map(failsAgain), faults }
  const summary = { status: 'degraded', title: '', impact: 'That is over.', detail: '' } as const
  const objectionAt = (atMs: number) =>
    objectionTo({ atMs, balancer: 'lb-2', source: 'live', summary }, truth)
  expect(objectionAt(142_000)).toBeUndefined()
  expect(objectionAt(154_000)).toContain('while requests fail')
})
