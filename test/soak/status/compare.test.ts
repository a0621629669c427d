import { expect, test } from 'vitest'
import type { Alert, Status } from '../../../src/cluster/api/index.ts'
import { type Message, objectionsToMessages, objectionTo, type Truth } from './compare.ts'

/** Each second, lb-1 gets two requests. All fail from second 100 to 140. Its agent does not run from 600 to 630. */
const TRUTH: Truth = {
  requests: Array.from({ length: 1_400 }, (_, half) => ({
    balancer: 'lb-1',
    pool: 'web',
    sinceMs: half * 500,
    untilMs: half * 500 + 5,
    error: half >= 200 && half < 280 ? 'status 502' : undefined,
  })),
  faults: [{ what: '502', sinceMs: 100_000, endMs: 140_000, untilMs: 140_000 }],
  gaps: [{ balancer: 'lb-1', sinceMs: 600_000, untilMs: 630_000 }],
  blackouts: [],
}
const failing = (severity: string) =>
  [{ code: 'requests-fail', severity, labels: { pools: ['web'] } }] as unknown as Alert[]

test.each<[number, Status, Alert[], [number, number] | undefined, string | undefined]>([
  [50, 'ok', [], [100, 0], undefined],
  [50, 'unknown', [], undefined, 'although the agent ran'],
  [130, 'outage', failing('critical'), [260, 60], undefined],
  [130, 'ok', failing('critical'), undefined, 'worst alert'],
  [130, 'degraded', failing('warning'), undefined, 'not `outage`'],
  [200, 'outage', failing('critical'), undefined, 'without a fault'],
  [200, 'ok', [], [400, 0], '"failed"'],
  [200, 'ok', [], [800, 80], '"requests"'],
  [500, 'ok', [], [600, 80], '"failed"'],
  [615, 'ok', [], undefined, 'without an agent'],
])('at second %i, the judge checks the status %s', (second, status, alerts, counts, objection) => {
  const count = counts && { requests: counts[0], failed: counts[1], missing: [] }
  const summary = { status, headline: '', count }
  const found = objectionTo(
    { atMs: second * 1_000, balancer: 'lb-1', source: 'live', summary, alerts },
    TRUTH,
  )
  expect(found).toEqual(objection && expect.stringContaining(objection))
})

test('a long fault needs exactly one message, and one for its end', () => {
  const empty = { status: 'ok', text: '', firing: [], resolved: [] } as const
  const start: Message = { ...empty, atMs: 115_000, firing: [{ id: 'a' }] }
  const end: Message = { ...empty, atMs: 160_000, resolved: [{ id: 'a' }] }
  const early = { ...end, atMs: 130_000 }
  const runs = [[start, end], [], [start], [start, start, end], [start, early]]
  expect(runs.map(messages => objectionsToMessages(messages, TRUTH).length)).toEqual([0, 1, 1, 1, 1])
})
