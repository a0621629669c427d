import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { fitEntryIntoRecords } from './fit-entry.ts'
import { decodeLine, encodeLine, mayContainText, RECORD_BYTES_MAX, parseRecordHead } from './line.ts'
import { Pools } from './pools.ts'
import { mentionsSubject } from './query.ts'
import type { AnyRecord, EventLogEntry, EventLogRecord, ReceiptChange } from './records.ts'

const record = (body: object): AnyRecord =>
  ({ index: 7, at: 1_763_726_587_000, kind: 'guard', ...body }) as AnyRecord
const lineOf = (record: AnyRecord) => encodeLine(record).subarray(0, -1)

test('every record is encoded as one line, and is the same after decoding', async () => {
  await fc.assert(
    fc.property(fc.string({ unit: 'grapheme' }), fc.jsonValue({ maxDepth: 3 }), (what, more) => {
      const parsed = JSON.parse(JSON.stringify(record({ guard: 'g', what, more }))) as AnyRecord
      const line = encodeLine(parsed)
      expect(line.indexOf(10)).toBe(line.length - 1)
      expect(parseRecordHead(line.subarray(0, -1))).toEqual({ index: 7, at: parsed.at, kind: 'guard' })
      expect(decodeLine(line.subarray(0, -1))).toEqual(parsed)
    }),
  )
})

test('a line with random bytes, a flipped bit or a missing end is rejected', async () => {
  await fc.assert(
    fc.property(
      fc.uint8Array({ maxLength: 300 }),
      bytes => parseRecordHead(Buffer.from(bytes)) === undefined,
    ),
  )
  const line = lineOf(record({ guard: 'g', what: 'it did' }))
  for (let at = 0; at < line.length; at++) {
    const damaged = Buffer.from(line)
    damaged[at] = (damaged[at] as number) ^ 1
    expect(parseRecordHead(damaged), String(at)).toBeUndefined()
    expect(parseRecordHead(line.subarray(0, at))).toBeUndefined()
  }
})

test('a record whose index is too large or whose kind is unknown is rejected', () => {
  expect(parseRecordHead(lineOf(record({ index: 2 ** 53 - 1 })))).toBeUndefined()
  expect(parseRecordHead(lineOf(record({ kind: 'future' })))).toBeUndefined()
})

test('a record that is too long is shortened, and lists the original lengths of the truncated fields', () => {
  const tags = Object.fromEntries(Array.from({ length: 9000 }, (_, i) => [`key-${i}`, 'x'.repeat(50)]))
  const entries = [
    { kind: 'guard', guard: 'g', what: '\u0000'.repeat(200_000) },
    { kind: 'command', actor: 'root', command: 'ü'.repeat(100_000), outcome: 'y'.repeat(100_000) },
    {
      kind: 'member',
      event: 'join',
      member: 'a',
      before: null,
      after: { address: 'b', status: 'c', tags },
      seenBy: 'd',
    },
  ] as const
  for (const entry of entries) {
    const [body, ...more] = fitEntryIntoRecords(entry as EventLogEntry)
    expect(more).toEqual([])
    expect(Buffer.byteLength(JSON.stringify(body))).toBeLessThan(RECORD_BYTES_MAX)
    expect(body).toMatchObject({ kind: entry.kind, cut: expect.anything() })
  }
  expect(fitEntryIntoRecords(entries[0])[0]).toMatchObject({ cut: { what: 200_000 } })
})

test('a receipt that is split over several records produces the same pools as applying its changes one by one', async () => {
  const change = fc.record({
    pool: fc.constantFrom('web', 'api'),
    server: fc.constantFrom('a', 'b'),
    reason: fc.string({ maxLength: 400 }),
    address: fc.integer({ min: 1, max: 250 }).map(n => `10.0.0.${n}:80`),
    before: fc.constant(null),
    after: fc.option(
      fc.record({ state: fc.constantFrom('ready', 'drain'), weight: fc.integer({ min: 0, max: 256 }) }),
    ),
  })
  const receipt = {
    kind: 'receipt',
    id: 'r',
    actor: 'a',
    causes: [],
    method: 'file',
    reasons: [],
    commands: [],
    tookMs: 1,
  }
  await fc.assert(
    fc.property(fc.array(change, { maxLength: 600, size: 'max' }), changes => {
      const bodies = fitEntryIntoRecords({ ...receipt, changes } as EventLogEntry)
      const folded = new Pools({ isComplete: true })
      const oneByOne = new Pools({ isComplete: true })
      for (const body of bodies) {
        const json = JSON.stringify({ index: 1, at: 1, ...body })
        expect(Buffer.byteLength(json)).toBeLessThanOrEqual(RECORD_BYTES_MAX)
        folded.apply(JSON.parse(json) as AnyRecord)
      }
      for (const change of changes)
        oneByOne.apply({ index: 1, at: 1, ...receipt, changes: [change] } as AnyRecord)
      expect(folded.list()).toEqual(oneByOne.list())
      const read = new Pools()
      for (const part of folded.snapshot()) read.apply({ ...part, index: 1, at: 1, kind: 'snapshot' })
      expect([read.isComplete, read.list()]).toEqual([true, folded.list()])
    }),
    { numRuns: 30 },
  )
})

test('an incomplete snapshot changes nothing', () => {
  const pools = new Pools({ isComplete: true })
  const change: ReceiptChange = {
    pool: 'web',
    server: 'a',
    address: '10.0.0.1:80',
    before: null,
    reason: '',
    after: { state: 'ready', weight: 1 },
  }
  pools.apply({ ...record({}), kind: 'receipt', changes: [change] } as AnyRecord)
  for (const part of [1, 3])
    pools.apply({ index: 1, at: 1, kind: 'snapshot', part, parts: 3, servers: [] })
  expect(pools.list()).toHaveLength(1)
})

test('records with any structure can be searched and applied without an error', async () => {
  await fc.assert(
    fc.property(fc.jsonValue({ maxDepth: 6 }), fc.string(), (value, what) => {
      const written = {
        ...record({}),
        changes: value,
        causes: value,
        servers: value,
        part: 1,
        parts: 1,
      } as unknown as EventLogRecord
      mentionsSubject(written, what)
      const pools = new Pools()
      for (const kind of ['receipt', 'snapshot', 'agent'] as const)
        pools.apply({ ...written, kind } as AnyRecord)
    }),
  )
})

test('a text search of the encoded line finds the names in its record, even those with special characters', () => {
  for (const what of ['web-1', 'ü"\\', '日本'])
    expect(mayContainText(lineOf(record({ guard: what })), what)).toBe(true)
})

test("a failed health check changes the state of a server in the pool, but doesn't add an unknown server", () => {
  const pools = new Pools({ isComplete: true })
  const about = {
    pool: 'web',
    server: 'web-2',
    address: '10.0.0.2:80',
    reason: "HAProxy's checks fail",
  }
  const after = { state: 'ready', weight: 1 }
  const receipt = {
    kind: 'receipt',
    changes: [{ ...about, before: null, after, reason: 'announced ready' }],
  }
  pools.apply({ ...record({}), ...receipt } as AnyRecord)
  pools.apply({ ...record({}), kind: 'check', ...about, before: 'ready', after: 'down' } as AnyRecord)
  pools.apply({
    ...record({}),
    kind: 'check',
    ...about,
    address: '10.0.0.9:80',
    before: 'ready',
    after: 'down',
  } as AnyRecord)
  expect(pools.list().map(({ server, state, reason }) => ({ server, state, reason }))).toEqual([
    { server: 'web-2', state: 'down', reason: "HAProxy's checks fail" },
  ])
})
