import { expect, test } from 'vitest'
import { listNewSinglePoints } from './single-points.ts'

const UNCONFIRMED =
  'if a dies, db of shop is down, and no other host has confirmed a backup of its current data yet'
const confirmed = (age: string) =>
  `if a dies, db of shop is down until you restore a backup, which would currently lose the last ${age} of writes`

test.for([
  ['is new', [], confirmed('1 minute'), true],
  ['has lost its backup', [confirmed('1 minute')], UNCONFIRMED, true],
  ['has an older backup', [confirmed('1 minute')], confirmed('2 minutes'), false],
  ['has got its first backup', [UNCONFIRMED], confirmed('1 minute'), false],
] as const)(
  'a deploy only reports a single point of failure that got worse: one that %s',
  ([, before, line, isNew]) => {
    expect(listNewSinglePoints(before, [line])).toEqual(isNew ? [line] : [])
  },
)
