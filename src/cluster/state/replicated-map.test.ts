import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { STATE_LIMITS, type StateEntry } from './entry.ts'
import { seededRandom } from '../../base/tools/index.ts'
import { ReplicatedMap } from './replicated-map.ts'

const NOW = 1_795_000_000_000
const CENTURY_MS = 36_500 * 86_400_000
const REFUSED = expect.objectContaining({ code: 'API_REFUSED' })

function entriesOf(count: number, writer: string, value: string | undefined): StateEntry[] {
  return Array.from({ length: count }, (_, at) => ({
    key: `${writer}-${at}`,
    value,
    stamp: NOW + at,
    writer,
  }))
}

test('maps converge regardless of the order in which they receive entries, and of duplicates', async () => {
  const entry = fc.record({
    key: fc.constantFrom('a', 'b'),
    value: fc.constantFrom('1', '2', undefined),
    stamp: fc.integer({ min: 1, max: 2 }),
    writer: fc.constantFrom('x', 'y'),
  })
  await fc.assert(
    fc.property(fc.array(entry, { minLength: 2 }), entries => {
      const first = new ReplicatedMap()
      const second = new ReplicatedMap()
      for (const next of entries) first.merge([next], NOW)
      for (const next of [...entries.toReversed(), ...entries]) second.merge([next], 0)
      expect(second.entries()).toEqual(first.entries())
      expect(second.digest).toBe(first.digest)
    }),
  )
})

test('maps whose combined entries exceed the limits converge after a few exchanges', () => {
  const random = seededRandom(1)
  const randomEntry = (): StateEntry => ({
    key: `key-${random.below(3_000)}`,
    value: random.below(3) === 0 ? undefined : '1',
    stamp: random.below(100),
    writer: ['x', 'x', 'x', 'y', 'z'][random.below(5)] ?? '',
  })
  const maps = [1, 2, 3].map(() => new ReplicatedMap(Array.from({ length: 2_500 }, randomEntry)))
  for (let round = 0; round < 3; round++)
    for (const map of maps) for (const other of maps) map.merge(other.entries(), NOW)
  expect(new Set(maps.map(({ digest }) => digest)).size).toBe(1)
  const entries = maps[0]?.entries() ?? []
  const values = entries.filter(({ value }) => value !== undefined)
  expect(values).toHaveLength(STATE_LIMITS.values)
  expect(values.filter(({ writer }) => writer === 'x')).toHaveLength(STATE_LIMITS.valuesOfWriter)
  expect(entries).toHaveLength(STATE_LIMITS.values + STATE_LIMITS.tombstones)
})

test("a host whose clock is set to 1970 accepts other hosts' entries, and can overwrite them", () => {
  const right = new ReplicatedMap()
  const wrong = new ReplicatedMap()
  right.write('web', '1', 'z', NOW)
  wrong.merge(right.entries(), 0)
  wrong.write('web', '2', 'a', 0)
  right.merge(wrong.entries(), NOW)
  expect(right.get('web')?.value).toBe('2')
})

test('an entry with the highest stamp that a map accepts can be overwritten a moment later', () => {
  const forged = (stamp: number) => [{ key: 'web', value: '0', stamp, writer: 'thief' }]
  const first = new ReplicatedMap()
  const second = new ReplicatedMap()
  expect(first.merge(forged(NOW + CENTURY_MS + 1), NOW)).toEqual([])
  for (const map of [first, second]) expect(map.merge(forged(NOW + CENTURY_MS), NOW)).toHaveLength(1)
  first.write('web', '5', 'a', NOW)
  second.merge(first.entries(), NOW + 1)
  expect(second.get('web')?.value).toBe('5')
})

test('a write to a full map succeeds even if its entries are from the future, and other hosts accept the write', () => {
  const { values, valuesOfWriter, entryBytes } = STATE_LIMITS
  const forged = [
    ...entriesOf(valuesOfWriter, 'x', '1'),
    ...entriesOf(values - valuesOfWriter, 'y', '1'),
  ].map(entry => ({ ...entry, stamp: NOW + CENTURY_MS - 1_000 }))
  const map = new ReplicatedMap(forged)
  const other = new ReplicatedMap(forged)
  expect(() => map.write('long', `"${'1'.repeat(entryBytes)}"`, 'z', NOW)).toThrow(REFUSED)
  const writers = ['z', 'x', 'z']
  for (const [index, writer] of writers.entries()) map.write(`drain/${index}`, '2', writer, NOW)
  other.merge(map.entries(), NOW)
  expect(writers.map((_, index) => other.get(`drain/${index}`)?.value)).toEqual(['2', '2', '2'])
  expect(other.entries()).toHaveLength(values)
})

test('a deleted value stays deleted until its tombstone is evicted as the oldest one', () => {
  const old = { key: 'web', value: '1', stamp: 1, writer: 'away' }
  const map = new ReplicatedMap([old])
  map.write('web', undefined, 'a', 2)
  map.merge([...entriesOf(STATE_LIMITS.tombstones - 1, 'x', undefined), old], NOW)
  expect(map.get('web')).toMatchObject({ value: undefined, writer: 'a' })
  map.write('other', undefined, 'a', NOW)
  map.merge([old], NOW)
  expect(map.get('web')).toEqual(old)
  map.write('web', undefined, 'a', 0) // The writer's clock is behind the stamps of all tombstones.
  expect(map.get('web')).toMatchObject({ value: undefined, writer: 'a' })
})
