import { expect, test } from 'vitest'
import { CASE_MS_MAX, isTooLong } from './crew.ts'

test.each([
  ['is busy all the time', 3 * CASE_MS_MAX, 3 * CASE_MS_MAX, true],
  ['waits for a promise that never settles', 11 * CASE_MS_MAX, 30, true],
  ['waits a while for a CPU', 3 * CASE_MS_MAX, 500, false],
  ['has only just started', 100, 3 * CASE_MS_MAX, false],
])(
  'a case that %s for %i ms and uses %i ms of CPU time counts as hanging: %s',
  (_, wallMs, cpuMs, hangs) => {
    expect(isTooLong(wallMs, cpuMs)).toBe(hangs)
  },
)
