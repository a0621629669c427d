import fc from 'fast-check'
import { expect, test } from 'vitest'
import { INVALID, type JsonField } from '../codec/index.ts'
import { LEAVE_CALL, POOL_CALL, SERVICE_CALL } from './queries.ts'

const poolBelowMinimum = { pool: 'web', has: 3, drained: 1, min: 3 }

/** Checks the text that is sent, and that the receiver gets the same value from it. */
function expectOnWire<T>(field: JsonField<T>, value: NoInfer<T>, text: string): void {
  expect(JSON.stringify(field.write(value))).toBe(text)
  expect(field.read(JSON.parse(text))).toEqual(value)
}

test('a stopping service sends its address and its phase', () => {
  expectOnWire(
    SERVICE_CALL.request,
    { ip: '10.0.0.7', port: 3000, phase: 'drain', withTunnels: true },
    '["10.0.0.7",3000,"drain",1]',
  )
  expect(SERVICE_CALL.request.read(['fd00::7', 80, 'out'])).toEqual({
    ip: 'fd00::7',
    port: 80,
    phase: 'out',
  })
})

test('a balancer tells a stopping service its open requests, and other fields only if they are set', () => {
  expectOnWire(SERVICE_CALL.answer, { sessions: 12, hasStickyClients: false }, '{"c":12}')
  expectOnWire(
    SERVICE_CALL.answer,
    { sessions: 0, hasStickyClients: true, poolBelowMinimum },
    '{"c":0,"b":1,"m":["web",3,1,3]}',
  )
})

test('a service also sends its pool to ask for its traffic, or whether it may stop', () => {
  expectOnWire(
    POOL_CALL.request,
    { ip: 'fd00::7', port: 80, phase: 'turn', pool: 'web' },
    '["fd00::7",80,"turn","web"]',
  )
  const counts = { requests: 9, errors5xx: 2, otherRequests: 8, otherErrors5xx: 1 }
  const answer = {
    hasPool: true,
    isInTraffic: false,
    isDrained: true,
    isEjected: true,
    awaits: 'web-2',
    ...counts,
  }
  expectOnWire(POOL_CALL.answer, answer, '{"p":1,"d":1,"j":1,"w":"web-2","r":9,"e":2,"or":8,"oe":1}')
})

test('invalid requests and answers are refused, and none throws an error', () => {
  const fields = [SERVICE_CALL.request, POOL_CALL.request, POOL_CALL.answer, LEAVE_CALL.request]
  const invalid = [
    undefined,
    null,
    [],
    -1,
    1e308,
    ['a b', ''],
    ['a', '../x'],
    { n: -1, c: 0 },
    { n: 1 },
    ['a'.repeat(2_000), ''],
    ['10.0.0.7', 80, 'now'],
    ['10.0.0.7', 80, 'in'],
    ['10.0.0.7', 80, 'in', 'a.b'],
    ['10.0.0.7\nshutdown', 80, 'out'],
  ]
  for (const { read } of fields) {
    for (const json of invalid) expect(read(json), JSON.stringify(json)).toBe(INVALID)
    fc.assert(fc.property(fc.jsonValue(), json => void read(json)))
  }
})

test('an invalid answer of a balancer counts as one open request', () => {
  for (const json of [undefined, 0, '0', {}, { c: -1 }, { c: '0' }])
    expect(SERVICE_CALL.answer.read(json)).toEqual({ sessions: 1, hasStickyClients: false })
})
