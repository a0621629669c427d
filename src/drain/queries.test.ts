import fc from 'fast-check'
import { expect, test } from 'vitest'
import { INVALID, type JsonField } from '../codec/index.ts'
import { DRAIN_RECORD, type DrainRecord } from '../pool/index.ts'
import {
  type DrainAnswer,
  LIST_CALL,
  LOOK_CALL,
  pageOf,
  POOL_CALL,
  PUT_CALL,
  SERVICE_CALL,
} from './queries.ts'

const AT = 1_795_000_000_000
const SHORT: DrainRecord = { server: 'web-2', node: 'lb-1', atMs: AT, forced: false, undone: false }
const SHORT_TEXT = '{"s":"web-2","n":"lb-1","a":1795000000000}'
const poolBelowMinimum = { pool: 'web', has: 3, drained: 1, min: 3 }

function longRecord(server: string): DrainRecord {
  return { ...SHORT, server, pool: 'web', node: 'n'.repeat(60), user: 'root', reason: 'r'.repeat(200) }
}

/** Checks the text that is sent, and that the receiver gets the same value from it. */
function expectOnWire<T>(field: JsonField<T>, value: NoInfer<T>, text: string): void {
  expect(JSON.stringify(field.write(value))).toBe(text)
  expect(field.read(JSON.parse(text))).toEqual(value)
}

test('a drain record has these keys in this order, in queries and on disk', () => {
  const full = {
    server: '10.0.0.7:3000',
    pool: 'web',
    node: 'lb-1',
    user: 'root',
    atMs: AT,
    deadlineMs: AT + 30_000,
    reason: 'new disk',
    forced: true,
    undone: true,
  }
  const fullText =
    '{"s":"10.0.0.7:3000","p":"web","n":"lb-1","u":"root","a":1795000000000,"d":1795000030000,"r":"new disk","f":1,"x":1}'
  expectOnWire(DRAIN_RECORD, SHORT, SHORT_TEXT)
  expectOnWire(DRAIN_RECORD, full, fullText)
  expect(DRAIN_RECORD.read({ ...JSON.parse(fullText), z: 'of a later release' })).toEqual(full)
})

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

test('an operator asks about a server, stores a record, or asks for a page of records', () => {
  expectOnWire(LOOK_CALL.request, { server: 'web-2' }, '["web-2",""]')
  expectOnWire(LOOK_CALL.request, { server: 'web-2:3001', pool: 'web' }, '["web-2:3001","web"]')
  expectOnWire(PUT_CALL.request, SHORT, SHORT_TEXT)
  expectOnWire(LIST_CALL.request, 7, '7')
  expect(JSON.stringify(PUT_CALL.request.write(longRecord('web-2'))).length).toBeLessThan(800)
})

test('a balancer answers an operator with these keys in this order', () => {
  const unused: DrainAnswer = {
    servers: 1,
    sessions: 0,
    getsNewClients: false,
    hasStickyClients: false,
  }
  const full = {
    servers: 1,
    sessions: 3,
    oldestMs: 9_000,
    getsNewClients: true,
    hasStickyClients: true,
    suspendedIn: 'web',
    poolBelowMinimum,
    record: SHORT,
  }
  expectOnWire(LOOK_CALL.answer, unused, '{"n":1,"c":0}')
  expectOnWire(
    PUT_CALL.answer,
    full,
    `{"n":1,"c":3,"o":9000,"t":1,"b":1,"h":"web","m":["web",3,1,3],"r":${SHORT_TEXT}}`,
  )
  expectOnWire(LIST_CALL.answer, { records: [SHORT] }, `[[${SHORT_TEXT}],0]`)
  expectOnWire(LIST_CALL.answer, { records: [SHORT], next: 22 }, `[[${SHORT_TEXT}],22]`)
})

test('a long list of drains arrives completely, in pages that fit into an answer', () => {
  const all = Array.from({ length: 40 }, (_, index) => longRecord(`web-${index}`))
  const found: DrainRecord[] = []
  let from: number | undefined = 0
  while (from !== undefined) {
    const page = pageOf(all, from)
    expect(JSON.stringify(LIST_CALL.answer.write(page)).length).toBeLessThanOrEqual(900)
    found.push(...page.records)
    from = page.next
  }
  expect(found).toEqual(all)
})

test('invalid requests and answers are refused, and none throws an error', () => {
  const fields = [
    SERVICE_CALL.request,
    POOL_CALL.request,
    POOL_CALL.answer,
    LOOK_CALL.request,
    LOOK_CALL.answer,
    PUT_CALL.request,
    LIST_CALL.request,
    LIST_CALL.answer,
  ]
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
