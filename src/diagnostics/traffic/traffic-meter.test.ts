import { expect, test } from 'vitest'
import { VirtualClock } from '../../../lab/simulator/index.ts'
import type { BackendCounters } from '../../haproxy/index.ts'
import { TrafficMeter } from './traffic-meter.ts'

const ZERO = {
  isHttp: true,
  requests: 0,
  errors: 0,
  unanswered: 0,
  open: 0,
  servers: 0,
  answers: 0,
  clientAborts: 0,
  responseErrors: 0,
  serverAborts: 0,
  queued: 0,
  responseMs: 0,
}

/** @param answers HAProxy's counters at each question. The last ones stay */
async function totalsAfter(readings: number, ...answers: Partial<BackendCounters>[]) {
  const meter = new TrafficMeter({
    clock: new VirtualClock(),
    serverStatistics: async () => [],
    notableVisitors: async () => ({ full: undefined, proxies: [], addressCount: 0 }),
    readAccessLog: () => undefined,
    countWaiting: () => new Map(),
    poolOfBackend: () => 'web',
    counters: async () => {
      const counters = (answers.length > 1 ? answers.shift() : answers[0]) ?? {}
      return [{ backend: 'web.unsafe', ...ZERO, ...counters }]
    },
  })
  for (let i = 0; i < readings; i++) await meter.read()
  return meter.totals.of('web')
}

test('a request without an answer counts as failed, but counters that change while they are read do not', async () => {
  expect(await totalsAfter(2, {}, { unanswered: 1 })).toMatchObject({ failed: 1 })
  expect(await totalsAfter(4, {}, { unanswered: 1 }, {}, { unanswered: -1 }, {})).toMatchObject({
    failed: 0,
  })
})

test('an answer that breaks off counts once, and a stream that only times out does not count', async () => {
  expect(await totalsAfter(2, {}, { responseErrors: 1, serverAborts: 1 })).toMatchObject({ failed: 1 })
  expect(await totalsAfter(2, {}, { errors: 1, responseErrors: 1, serverAborts: 1 })).toMatchObject({
    failed: 1,
  })
  expect(await totalsAfter(2, {}, { serverAborts: 1 })).toMatchObject({ failed: 0 })
})

test('without an access log, clients that leave count as failed only if the pool answers nobody', async () => {
  expect(await totalsAfter(2, {}, { answers: 5, clientAborts: 5 })).toMatchObject({ failed: 5 })
  expect(await totalsAfter(2, {}, { answers: 9, clientAborts: 5 })).toMatchObject({ failed: 0 })
})
