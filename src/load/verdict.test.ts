import { expect, test } from 'vitest'
import { RequestLog } from './request-log.ts'
import { LagMeter } from './lag-meter.ts'
import { listFailureReasons, formatLagWarning } from './verdict.ts'

test('a stall of the load generator is measured both during and after it, and normal delays are ignored', () => {
  const meter = new LagMeter(5, 0)
  meter.tick(5)
  meter.tick(12) // 2 ms late
  expect(meter.stalledMs(13)).toBe(0)
  expect(meter.stalledMs(217)).toBe(200)
  meter.tick(217)
  expect(meter.stalledMs(218)).toBe(200)
  expect(meter.lag().maxMs).toBe(200)
})

test('the result warns if the load generator fell behind, and says how many slow responses that explains', () => {
  const log = new RequestLog('r')
  log.recordOutcome(log.recordSent('close', 0), { kind: 'good', server: undefined }, 500, {
    stalledMs: 400,
  })
  const said = formatLagWarning(log.stats(500), { p99Ms: 30, maxMs: 400 })
  expect(said).toMatch('1 of the 1 responses')
  expect(formatLagWarning(new RequestLog('r').stats(0), { p99Ms: 3, maxMs: 9 })).toBeUndefined()
})

test('a run fails if it has no responses or a doubled request, but not because of unknown requests during a kill', () => {
  const log = new RequestLog('r')
  expect(listFailureReasons(log.stats(0))).toHaveLength(1)
  log.recordOutcome(log.recordSent('close', 0), { kind: 'good', server: undefined }, 1)
  const post = log.recordSent('post', 1)
  log.recordKillStart()
  log.recordOutcome(post, { kind: 'bad', error: 'ECONNRESET', mayHaveRun: true }, 2)
  expect(listFailureReasons(log.stats(2))).toEqual([])
  log.reconcileWithLedgers(['r-1', 'r-1'])
  expect(listFailureReasons(log.stats(2))).toEqual(['1 request ran more than once'])
})

test('if no successful POST appears in the ledger, the result suggests checking that it is the right ledger', () => {
  const log = new RequestLog('r')
  for (let i = 0; i < 2; i++)
    log.recordOutcome(log.recordSent('post', 0), { kind: 'good', server: undefined }, 1)
  log.reconcileWithLedgers([])
  expect(listFailureReasons(log.stats(2))).toEqual([
    '2 requests were lost, 2 of them POSTs that got a good response but are not in any ledger; check that --ledger names the ledger that these servers write',
  ])
})

test('if a ledger is missing, POSTs that appear in no ledger do not count as lost', () => {
  const log = new RequestLog('r')
  for (let i = 0; i < 2; i++)
    log.recordOutcome(log.recordSent('post', 0), { kind: 'good', server: undefined }, 1)
  expect(log.reconcileWithLedgers(['r-0', 'r-0'], false)).toEqual({ doubled: ['r-0'], unexecuted: [] })
  expect(listFailureReasons(log.stats(2))).toEqual(['1 request ran more than once'])
})

test('lost requests and WebSocket messages are tolerated only if a hung server was holding them', () => {
  const log = new RequestLog('r')
  const timeout = { kind: 'bad', error: 'status 504', mayHaveRun: true } as const
  log.recordOutcome(log.recordSent('websocket', 0), { kind: 'good', server: undefined }, 1)
  for (let i = 0; i < 60; i++)
    log.recordOutcome(log.recordSent('websocket', 0), { ...timeout, socketId: 'r-0' }, 1)
  for (let i = 0; i < 2; i++) log.recordOutcome(log.recordSent('close', 0), timeout, 1)
  log.recordHeldRequests(['r-0', 'r-61'])
  expect(listFailureReasons(log.stats(2))).toEqual([
    '1 request was lost besides the 61 on the hung replica',
  ])
  expect(log.stats(2)).toMatchObject({ lost: 62, failures: [{ id: 'r-62' }] })
  log.recordHeldRequests(['r-62'])
  expect(listFailureReasons(log.stats(2))).toEqual([])
})
