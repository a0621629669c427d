import { expect, test } from 'vitest'
import { DAY_MS, isTestRestoreDue } from './rules.ts'

const MINUTE_MS = 60_000
const VOLUME = { name: 'data', ip: '::1', generation: 1 }
const TIMES = { atMs: 1, untilMs: 1, storedMs: 1 }
const SNAPSHOT = {
  ...VOLUME,
  ...TIMES,
  id: 'a',
  volume: 'data',
  sequence: 1,
  method: 'files',
  bytes: 1,
} as const
const RUN = { startMs: DAY_MS, durationMs: 1, failures: 0 }

test.for([
  ['is not due just after the first backup', undefined, 9 * MINUTE_MS, false],
  ['is due ten minutes later', undefined, 11 * MINUTE_MS, true],
  ['that passed is not repeated after six days', { ...RUN, digest: '1' }, 7 * DAY_MS, false],
  ['that passed is repeated after a week', { ...RUN, digest: '1' }, 8 * DAY_MS, true],
  ['that failed is repeated soon', { ...RUN, failures: 1 }, DAY_MS + MINUTE_MS, true],
  ['that found nothing to test waits for another snapshot', RUN, 9 * DAY_MS, false],
] as const)('a test restore %s (V41)', ([, last, nowMs, isDue]) => {
  expect(isTestRestoreDue([SNAPSHOT], VOLUME, last, nowMs)).toBe(isDue)
})
