/**
 * The bytes of `muster-drain`, `muster-drains` and `drains.json`, as release 0.1.0 wrote them.
 * Rings with agents of several releases drain by these queries, and an agent reads the file of
 * the release before it. New fields come last; what stands here never changes.
 */
import { expect, test } from 'vitest'
import { DRAIN_RECORD, type DrainRecord } from '../pool/index.ts'
import {
  decodeOperatorDrainAnswer,
  decodeOperatorDrainRequest,
  decodeDrainsPage,
  decodeServiceDrainAnswer,
  decodeServiceRequest,
  type DrainAnswer,
  type OperatorDrainRequest,
  encodeOperatorDrainAnswer,
  encodeOperatorDrainRequest,
  encodeDrainsPage,
  encodeServiceDrainAnswer,
  encodeServiceRequest,
} from './queries.ts'

const AT = 1_795_000_000_000
const SHORT: DrainRecord = { server: 'web-2', node: 'lb-1', atMs: AT, forced: false, undone: false }
const LONG: DrainRecord = {
  ...{
    server: '10.0.0.7:3000',
    pool: 'web',
    node: 'lb-1',
    user: 'root',
    atMs: AT,
    deadlineMs: AT + 30_000,
  },
  ...{ reason: 'new disk', forced: true, undone: true },
}
const SHORT_TEXT = '{"s":"web-2","n":"lb-1","a":1795000000000}'
const LONG_TEXT =
  '{"s":"10.0.0.7:3000","p":"web","n":"lb-1","u":"root","a":1795000000000,"d":1795000030000,"r":"new disk","f":1,"x":1}'

const NOTHING: DrainAnswer = { servers: 1, sessions: 0, getsNewClients: false, hasStickyClients: false }

const textOf = (bytes: Uint8Array) => Buffer.from(bytes).toString()

test('a drain record has these keys in this order, in queries and on disk', () => {
  for (const [record, text] of [
    [SHORT, SHORT_TEXT],
    [LONG, LONG_TEXT],
  ] as const) {
    expect(JSON.stringify(DRAIN_RECORD.write(record))).toBe(text)
    expect(DRAIN_RECORD.read(JSON.parse(text))).toEqual(record)
    expect(DRAIN_RECORD.read({ ...JSON.parse(text), z: 'of a later release' })).toEqual(record)
  }
})

test('a service sends its address in muster-drain, and adds "out" in the second phase', () => {
  const requests = [
    [{ ip: '10.0.0.7', port: 3000, phase: 'drain' }, '10.0.0.7 3000'],
    [{ ip: 'fd00::7', port: 80, phase: 'out' }, 'fd00::7 80 out'],
  ] as const
  for (const [request, text] of requests) {
    expect(textOf(encodeServiceRequest(request))).toBe(text)
    expect(decodeServiceRequest(Buffer.from(text))).toEqual(request)
  }
})

test('a balancer answers muster-drain with a number, and adds other fields only if they are set', () => {
  const poolBelowMinimum = { pool: 'web', has: 3, drained: 1, min: 3 }
  const answers = [
    [{ ...NOTHING }, '0'],
    [{ ...NOTHING, sessions: 12 }, '12'],
    [{ ...NOTHING, hasStickyClients: true }, '0 1'],
    [{ ...NOTHING, sessions: 2, poolBelowMinimum }, '2 0 web 3 1 3'],
    [{ ...NOTHING, hasStickyClients: true, poolBelowMinimum }, '0 1 web 3 1 3'],
  ] as const
  for (const [answer, text] of answers) {
    expect(textOf(encodeServiceDrainAnswer(answer))).toBe(text)
    const read = { ...answer, servers: undefined, getsNewClients: undefined }
    expect(decodeServiceDrainAnswer(Buffer.from(text))).toEqual(read)
  }
  expect(textOf(encodeServiceDrainAnswer({ ...NOTHING, getsNewClients: true }))).toBe('1') // 0 would end its process
})

test('muster-drains asks about a server, stores a record, or asks for a page of records', () => {
  const requests: readonly [OperatorDrainRequest, string][] = [
    [{ op: 'look', server: 'web-2' }, '["look","web-2",""]'],
    [{ op: 'look', server: 'web-2:3001', pool: 'web' }, '["look","web-2:3001","web"]'],
    [{ op: 'put', record: SHORT }, `["put",${SHORT_TEXT}]`],
    [{ op: 'put', record: LONG }, `["put",${LONG_TEXT}]`],
    [{ op: 'list', from: 7 }, '["list",7]'],
  ]
  for (const [request, text] of requests) {
    expect(textOf(encodeOperatorDrainRequest(request))).toBe(text)
    expect(decodeOperatorDrainRequest(Buffer.from(text))).toEqual(request)
  }
})

test('a balancer answers muster-drains with these keys in this order', () => {
  const poolBelowMinimum = { pool: 'web', has: 2, drained: 1, min: 2 }
  const full = {
    ...NOTHING,
    sessions: 3,
    oldestMs: 9_000,
    getsNewClients: true,
    hasStickyClients: true,
    suspendedIn: 'web',
    poolBelowMinimum,
  }
  const answers: readonly [DrainAnswer, string][] = [
    [NOTHING, '{"n":1,"c":0}'],
    [
      { ...full, record: SHORT },
      `{"n":1,"c":3,"o":9000,"t":1,"b":1,"h":"web","m":["web",2,1,2],"r":${SHORT_TEXT}}`,
    ],
  ]
  for (const [answer, text] of answers) {
    expect(textOf(encodeOperatorDrainAnswer(answer))).toBe(text)
    expect(decodeOperatorDrainAnswer(Buffer.from(text))).toEqual(answer)
  }
  expect(textOf(encodeDrainsPage([SHORT, LONG], 0))).toBe(`[[${SHORT_TEXT},${LONG_TEXT}]]`)
  const many = Array.from({ length: 40 }, () => SHORT)
  expect(textOf(encodeDrainsPage(many, 3))).toBe(
    `[[${Array.from({ length: 20 }, () => SHORT_TEXT).join(',')}],23]`,
  )
  expect(decodeDrainsPage(Buffer.from(`[[${SHORT_TEXT}],22]`))).toEqual({ records: [SHORT], next: 22 })
})
