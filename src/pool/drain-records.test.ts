import fc from 'fast-check'
import { expect, test } from 'vitest'
import { INVALID } from '../codec/index.ts'
import {
  DRAIN_RECORD,
  type DrainRecord,
  DrainRecords,
  appliesTo,
  RECORD_BYTES_MAX,
  RECORDS_MAX,
} from './drain-records.ts'

const NOW = 1_795_000_000_000
const HOUR = 3_600_000
const record = (more: Partial<DrainRecord> = {}): DrainRecord => ({
  server: 'web-2',
  node: 'lb-1',
  atMs: NOW,
  forced: false,
  undone: false,
  ...more,
})
const names = fc.stringMatching(/^[a-z0-9.:-]{1,12}$/)
const anyRecord = fc.record({
  server: fc.constantFrom('web-1', 'web-2', '10.0.0.7:3000'),
  node: names,
  atMs: fc.integer({ min: NOW - 9, max: NOW + 9 }),
  forced: fc.boolean(),
  undone: fc.boolean(),
})

test('a record is read as it was written', () => {
  const whole = record({
    pool: 'web',
    user: 'root',
    deadlineMs: NOW + 1,
    reason: 'disk',
    forced: true,
    undone: true,
  })
  for (const value of [record(), whole])
    expect(DRAIN_RECORD.read(JSON.parse(JSON.stringify(DRAIN_RECORD.write(value))))).toEqual(value)
})

test('an invalid record is refused without an exception', () => {
  const good = DRAIN_RECORD.write(record()) as object
  const bad = [
    null,
    [],
    'x',
    {},
    { ...good, s: '' },
    { ...good, s: 'a b' },
    { ...good, s: 'a\nserver evil' },
    { ...good, s: 'a'.repeat(200) },
    { ...good, p: '../x' },
    { ...good, p: 7 },
    { ...good, n: 'a\u001b[31m' },
    { ...good, a: -1 },
    { ...good, a: '1' },
    { ...good, a: 1.5 },
    { ...good, a: 1e300 },
    { ...good, d: Number.NaN },
    { ...good, u: 'x\u202ey' },
    { ...good, r: 'a\nb' },
    { ...good, r: 'a'.repeat(201) },
    { ...good, n: '€'.repeat(100), r: '€'.repeat(150) },
  ]
  expect(bad.map(DRAIN_RECORD.read)).toEqual(bad.map(() => INVALID))
  fc.assert(fc.property(fc.jsonValue(), value => DRAIN_RECORD.read(value) === INVALID))
})

test('a record with valid fields is refused exactly if it is too large for a query', () => {
  const outcomes = new Set<boolean>()
  for (const letter of ['a', '"', '€'])
    for (let length = 1; length <= 200; length++) {
      const written = DRAIN_RECORD.write(
        record({ node: 'n'.repeat(128), reason: letter.repeat(length) }),
      )
      const fits = Buffer.byteLength(JSON.stringify(written)) <= RECORD_BYTES_MAX
      expect(DRAIN_RECORD.read(written) !== INVALID, `${length} times ${letter}`).toBe(fits)
      outcomes.add(fits)
    }
  expect(outcomes.size).toBe(2)
})

test('balancers agree on the drains, whatever the order and number of the records they get', () => {
  fc.assert(
    fc.property(fc.array(anyRecord, { maxLength: 12 }), fc.integer(), (given, seed) => {
      const balancers = [new DrainRecords(), new DrainRecords()]
      for (const item of given) balancers[0]?.put(item, NOW)
      const shuffled = [...given, ...given].map((item, at) => ({
        item,
        at: (at * 7919 + seed) % 104_729,
      }))
      for (const { item } of shuffled.sort((a, b) => a.at - b.at)) balancers[1]?.put(item, NOW)
      expect(balancers[1]?.all()).toEqual(balancers[0]?.all())
    }),
  )
})

test('a drain that was undone does not return with an older record', () => {
  const records = new DrainRecords()
  expect([records.put(record(), NOW), records.put(record(), NOW)]).toEqual([true, false])
  expect(records.put(record({ atMs: NOW + 1, undone: true }), NOW)).toBe(true)
  expect(records.put(record(), NOW)).toBe(false)
  expect(records.active()).toEqual([])
})

test('a record from a clock that is far ahead is refused, because no record could replace it', () => {
  const records = new DrainRecords()
  expect(records.put(record({ atMs: NOW + HOUR }), NOW)).toBe(true)
  expect(records.put(record({ atMs: NOW + 25 * HOUR }), NOW)).toBe(false)
})

test('at the limit of 256 records, new records replace only tombstones', () => {
  const records = new DrainRecords()
  for (let i = 0; i < RECORDS_MAX; i++)
    records.put(record({ server: `s${i}`, atMs: NOW - i, undone: i > 250 }), NOW)
  expect(records.put(record({ server: 'more' }), NOW)).toBe(true)
  expect(records.find({ server: `s${RECORDS_MAX - 1}` })).toBeUndefined()
  for (let i = 0; i < 20; i++) records.put(record({ server: `flood${i}` }), NOW)
  expect(records.all()).toHaveLength(RECORDS_MAX)
  expect(records.put(record({ server: 'last' }), NOW)).toBe(false)
  expect(records.find({ server: 's0' })).toBeDefined()
})

test('a drain ends an hour after its member is gone, and a tombstone is kept for a day', () => {
  const records = new DrainRecords()
  records.put(record(), NOW)
  records.put(record({ server: 'web-3', undone: true }), NOW)
  records.tidy(() => true, NOW + 30 * HOUR)
  expect(records.all().map(kept => kept.server)).toEqual(['web-2'])
  records.tidy(() => false, NOW + 30.9 * HOUR)
  expect(records.active()).toHaveLength(1)
  records.tidy(() => false, NOW + 31.1 * HOUR)
  expect(records.active()).toEqual([])
})

test('a drain applies to all servers of a member, to one server, or to an address', () => {
  const replica = { pool: 'web', name: 'web-2:3001', ip: '10.0.0.7', port: 3001 }
  expect(
    ['web-2', 'web-2:3001', '10.0.0.7:3001'].map(server => appliesTo({ server }, replica)),
  ).toEqual([true, true, true])
  expect(['web', 'web-2:3000', '10.0.0.7'].map(server => appliesTo({ server }, replica))).toEqual([
    false,
    false,
    false,
  ])
  expect(appliesTo({ server: 'web-2', pool: 'api' }, replica)).toBe(false)
  expect(appliesTo({ server: '[fd00::7]:80' }, { ...replica, ip: 'fd00::7', port: 80 })).toBe(true)
})
