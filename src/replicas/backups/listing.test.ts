import { expect, test } from 'vitest'
import { mergeSnapshotCopies } from './listing.ts'
import type { Snapshot } from './schema.ts'

const ORIGINAL = {
  id: 'a',
  volume: 'DATA_DIR',
  generation: 2,
  sequence: 3,
  atMs: 1,
  bytes: 1,
  untilMs: 0,
}

function listWithCopy(sequence: number) {
  const copy = { ...ORIGINAL, id: 'b', original: 'a', sequence }
  return mergeSnapshotCopies([
    { host: 'data', isOffsite: false, snapshots: [ORIGINAL as Snapshot] },
    { host: 'backup', isOffsite: false, snapshots: [copy as Snapshot] },
  ]).map(({ id, sequence, copies }) => [id, sequence, copies.length])
}

test('a copy that a host of format 0 stored without its sequence number is listed with its original', () => {
  expect(listWithCopy(0)).toEqual([['a', 3, 2]])
})

test('a copy that claims another sequence number is listed separately', () => {
  expect(listWithCopy(4)).toEqual([
    ['b', 4, 1],
    ['a', 3, 1],
  ])
})
