import fc from 'fast-check'
import { expect, test } from 'vitest'
import type { DrainRecord } from '../pool/index.ts'
import {
  decodeOperatorDrainAnswer,
  decodeDrainsPage,
  decodeOperatorDrainRequest,
  decodeServiceDrainAnswer,
  decodeServiceRequest,
  type DrainAnswer,
  type OperatorDrainRequest,
  encodeOperatorDrainAnswer,
  encodeOperatorDrainRequest,
  encodeDrainsPage,
  encodePoolAnswer,
  encodeServiceRequest,
} from './queries.ts'

const textOf = (bytes: Uint8Array) => Buffer.from(bytes).toString()

const record = (server: string, reason = 'r'.repeat(200)): DrainRecord => ({
  ...{ server, pool: 'web', node: 'n'.repeat(60), user: 'root', atMs: 1_795_000_000_000, reason },
  ...{ forced: true, undone: false },
})

test('requests and answers are the same after decoding, and fit into a Serf query', () => {
  const requests: OperatorDrainRequest[] = [
    { op: 'look', server: 'web-2' },
    { op: 'look', server: '10.0.0.7:3000', pool: 'web' },
    { op: 'put', record: record('web-2') },
    { op: 'list', from: 7 },
  ]
  for (const one of requests) {
    expect(decodeOperatorDrainRequest(encodeOperatorDrainRequest(one))).toEqual(one)
    expect(encodeOperatorDrainRequest(one).length).toBeLessThan(800)
  }
  const plain: DrainAnswer = { servers: 0, sessions: 0, getsNewClients: false, hasStickyClients: false }
  const poolBelowMinimum = { pool: 'web', has: 3, drained: 1, min: 3 }
  const full = {
    ...plain,
    oldestMs: 9_000,
    getsNewClients: true,
    hasStickyClients: true,
    suspendedIn: 'web',
    poolBelowMinimum,
    record: record('a'),
  }
  for (const one of [plain, full])
    expect(decodeOperatorDrainAnswer(encodeOperatorDrainAnswer(one))).toEqual(one)
})

test('a service also sends its pool in muster-drain to ask for its traffic, or whether it may stop', () => {
  const requests = [
    [{ ip: '10.0.0.7', port: 3000, phase: 'in', pool: 'web' }, '10.0.0.7 3000 in web'],
    [{ ip: 'fd00::7', port: 80, phase: 'turn', pool: 'web' }, 'fd00::7 80 turn web'],
  ] as const
  for (const [request, text] of requests) {
    expect(textOf(encodeServiceRequest(request))).toBe(text)
    expect(decodeServiceRequest(Buffer.from(text))).toEqual(request)
  }
  const counts = { requests: 9, errors5xx: 2, otherRequests: 8, otherErrors5xx: 1 }
  const answer = { hasPool: true, isInTraffic: false, isDrained: true, awaits: 'web-2', ...counts }
  expect(textOf(encodePoolAnswer(answer))).toBe('{"p":1,"d":1,"w":"web-2","r":9,"e":2,"or":8,"oe":1}')
})

test('a long list of drains arrives completely, in pages that fit into an answer', () => {
  const all = Array.from({ length: 40 }, (_, at) => record(`web-${at}`))
  const found: DrainRecord[] = []
  let from: number | undefined = 0
  while (from !== undefined) {
    const payload = encodeDrainsPage(all, from)
    expect(payload.length).toBeLessThanOrEqual(900)
    const page = decodeDrainsPage(payload)
    found.push(...(page?.records ?? []))
    from = page?.next
  }
  expect(found).toEqual(all)
})

test('invalid payloads are decoded as undefined, and none throws an error', () => {
  const texts = [
    '',
    '[',
    'null',
    '[]',
    '["put"]',
    '["put",7]',
    '["look","a b",""]',
    '["look","a","../x"]',
    '["list",-1]',
  ]
  for (const text of [
    ...texts,
    '["list",1e308]',
    '{"n":-1,"c":0}',
    '{"n":1}',
    `["look","${'a'.repeat(2_000)}",""]`,
  ]) {
    expect(decodeOperatorDrainRequest(Buffer.from(text))).toBeUndefined()
    expect(decodeOperatorDrainAnswer(Buffer.from(text))).toBeUndefined()
  }
  fc.assert(
    fc.property(
      fc.oneof(
        fc.uint8Array({ maxLength: 64 }),
        fc.json().map(text => Buffer.from(text)),
      ),
      payload => {
        decodeOperatorDrainRequest(payload)
        decodeOperatorDrainAnswer(payload)
        decodeServiceRequest(payload)
        expect(decodeServiceDrainAnswer(payload).sessions).toBeGreaterThanOrEqual(0)
        decodeDrainsPage(payload)
      },
    ),
  )
})

test('an invalid answer of a balancer counts as one open request', () => {
  for (const text of ['10.0.0.7 80 now', '10.0.0.7 80 in', '10.0.0.7 80 out web', '10.0.0.7 80 in a.b'])
    expect(decodeServiceRequest(Buffer.from(text))).toBeUndefined()
  for (const text of ['', '-1', '1.5', '0 2', '0 1 web 1', 'x'.repeat(200)])
    expect(decodeServiceDrainAnswer(Buffer.from(text)).sessions).toBe(1)
})
