import { expect, test } from 'vitest'
import { RequestLog } from './request-log.ts'

const good = { kind: 'good', server: 'web-1' } as const
const reset = { kind: 'bad', error: 'ECONNRESET', mayHaveRun: true } as const

test('every request is counted exactly once, as good, lost or unknown', () => {
  const log = new RequestLog('r')
  const a = log.recordSent('close', 0)
  const b = log.recordSent('close', 0)
  log.recordOutcome(a, good, 5)
  log.recordOutcome(b, reset, 5)
  log.recordOutcome(b, good, 6)
  expect(log.stats(10)).toMatchObject({
    sent: 2,
    good: 1,
    lost: 1,
    unknown: 0,
    inFlight: 0,
    byServer: { 'web-1': 1 },
  })
})

test('a POST without a response counts as unknown only if it was in flight during a kill', () => {
  const log = new RequestLog('r')
  const before = log.recordSent('post', 0)
  log.recordOutcome(before, reset, 1)
  const inFlight = log.recordSent('post', 2)
  log.recordKillStart()
  const whileDying = log.recordSent('post', 3)
  log.recordKillEnd()
  const after = log.recordSent('post', 4)
  for (const sequence of [inFlight, whileDying, after]) log.recordOutcome(sequence, reset, 5)
  expect(log.stats(10)).toMatchObject({ sent: 4, lost: 2, unknown: 2, postsAtKills: 2 })
})

test('a GET that fails during a kill counts as lost, and so does a POST that definitely did not run', () => {
  const log = new RequestLog('r')
  const get = log.recordSent('close', 0)
  const post = log.recordSent('post', 0)
  log.recordKillStart()
  log.recordKillEnd()
  log.recordOutcome(get, reset, 1)
  log.recordOutcome(post, { kind: 'bad', error: 'status 503', mayHaveRun: false }, 1)
  expect(log.stats(1)).toMatchObject({ lost: 2, unknown: 0, postsAtKills: 1 })
})

test('a POST that ran twice counts as doubled, and one that got a response but never ran counts as lost', () => {
  const log = new RequestLog('r')
  log.recordOutcome(log.recordSent('post', 0), good, 1)
  log.beginAct('kill web-2')
  for (let i = 0; i < 2; i++) log.recordOutcome(log.recordSent('post', 0), good, 1)
  expect(
    log.reconcileWithLedgers(['r-0', 'r-1', 'r-1', 'other-2', 'r-99', 'r--1', 'r-0.5', '']),
  ).toEqual({
    doubled: ['r-1'],
    unexecuted: ['r-2'],
  })
  const [start, kill] = log.stats(1).acts
  expect(start).toMatchObject({ name: 'start', sent: 1, good: 1, lost: 0, doubled: 0 })
  expect(kill).toMatchObject({ name: 'kill web-2', sent: 2, good: 1, lost: 1, doubled: 1 })
})

test('latency percentiles are accurate to within 4 %, and the maximum is exact', () => {
  const log = new RequestLog('r')
  for (let ms = 1; ms <= 1000; ms++) log.recordOutcome(log.recordSent('close', 0), good, ms)
  const { p50Ms, p99Ms, maxMs } = log.stats(1000).latencies
  expect([p50Ms / 500, p99Ms / 990].every(ratio => ratio > 0.96 && ratio < 1.04)).toBe(true)
  expect(maxMs).toBe(1000)
})

test('the response rate is taken from the last complete second', () => {
  const log = new RequestLog('r')
  for (let ms = 0; ms < 1000; ms += 10) log.recordOutcome(log.recordSent('close', ms), good, ms)
  expect(log.stats(1500).perSecond).toBe(100)
  expect(log.stats(3500).perSecond).toBe(0)
})

test('memory use stays bounded with thousands of server names and failures', () => {
  const log = new RequestLog('r')
  for (let i = 0; i < 3000; i++) {
    log.recordOutcome(log.recordSent('close', 0), { kind: 'good', server: `s${i}` }, 1)
    log.recordOutcome(log.recordSent('close', 0), reset, 1)
  }
  const stats = log.stats(1)
  expect(Object.keys(stats.byServer).length).toBe(1024)
  expect(stats.failures.length).toBe(50)
  expect(stats.lost).toBe(3000)
})

test('each kind of request has its own counts in each act', () => {
  const log = new RequestLog('r')
  log.recordOutcome(log.recordSent('close', 0), good, 5)
  log.beginAct('reload')
  log.recordOutcome(log.recordSent('keep-alive', 0), good, 7)
  log.recordOutcome(log.recordSent('websocket', 0), reset, 9)
  const { kinds, acts } = log.stats(10)
  expect(kinds).toMatchObject({ close: { good: 1 }, 'keep-alive': { good: 1 }, websocket: { lost: 1 } })
  expect(acts.map(act => Object.keys(act.kinds))).toEqual([['close'], ['keep-alive', 'websocket']])
  expect(acts[1]?.kinds['keep-alive']?.latencies.maxMs).toBe(7)
})

test('a failed WebSocket message counts as unknown if its server was killed or its connection was opening during a kill', () => {
  const log = new RequestLog('r')
  const there = log.recordSent('websocket', 0, 'web-1')
  const elsewhere = log.recordSent('websocket', 0, 'web-2')
  const nobodyKnows = log.recordSent('websocket', 0, '')
  const opening = log.recordSent('websocket', 0)
  log.recordKillStart('web-1')
  log.recordKillEnd('web-1')
  const after = log.recordSent('websocket', 1, 'web-1')
  const openAtKill = log.recordSent('websocket', 1, 'web-1', true)
  for (const each of [there, elsewhere, nobodyKnows, opening, after, openAtKill])
    log.recordOutcome(each, reset, 2)
  expect(log.stats(3)).toMatchObject({ lost: 3, unknown: 3, atKills: 3, postsAtKills: 0 })
  const unknown = log.stats(3).failures.filter(failure => failure.countedAs === 'unknown')
  expect(unknown.map(({ id, server, act }) => [id, server, act])).toEqual([
    ['r-0', 'web-1', 'start'],
    ['r-3', undefined, 'start'],
    ['r-5', 'web-1', 'start'],
  ])
})

test('kills of several servers can overlap, and each ends separately', () => {
  const log = new RequestLog('r')
  log.recordKillStart('web-1')
  log.recordKillStart('web-2')
  log.recordKillEnd('web-1')
  const still = log.recordSent('websocket', 0, 'web-2')
  const notAnyMore = log.recordSent('websocket', 0, 'web-1')
  for (const each of [still, notAnyMore]) log.recordOutcome(each, reset, 1)
  expect(log.stats(1)).toMatchObject({ lost: 1, unknown: 1 })
  expect(() => log.recordKillEnd('web-1')).toThrow()
})

test('a WebSocket message that is echoed twice counts as doubled in the act in which it was sent', () => {
  const log = new RequestLog('r')
  const sequence = log.recordSent('websocket', 0, 'web-1')
  log.recordOutcome(sequence, good, 1)
  log.beginAct('later')
  log.recordDoubleEcho(sequence)
  expect(log.stats(1)).toMatchObject({ doubled: 1, acts: [{ doubled: 1 }, { doubled: 0 }] })
})

test('a slow response that was mostly delayed by the load generator itself is counted separately', () => {
  const log = new RequestLog('r')
  for (const stalledMs of [0, 20, 90, 150])
    log.recordOutcome(log.recordSent('close', 0), good, 150, { stalledMs })
  log.recordOutcome(log.recordSent('close', 0), good, 50, { stalledMs: 50 })
  expect(log.stats(1)).toMatchObject({ slow: 4, slowOwn: 2 })
})

test('a request that another server responded to does not count as in flight on the killed server', () => {
  const log = new RequestLog('r')
  const elsewhere = log.recordSent('post', 0)
  const there = log.recordSent('post', 0)
  const broken = log.recordSent('post', 0)
  log.recordKillStart('web-2')
  expect(log.stats(0).atKills).toBe(3)
  log.recordOutcome(elsewhere, good, 1)
  log.recordOutcome(there, { kind: 'good', server: 'web-2' }, 1)
  log.recordOutcome(broken, reset, 1)
  expect(log.stats(1)).toMatchObject({ atKills: 2, unknown: 1, good: 2 })
  expect(log.stats(1)).toMatchObject({ sent: 3, lost: 0, unknown: 1, inFlight: 0 })
})
