import { expect, test } from 'vitest'
import { computeFlushTimeoutMs } from './log-shipping.ts'

test.each([
  ['a host', 60_000, undefined, false, 5_000],
  ['a host with stop_timeout', 8_000, 10_000, false, 1_500],
  ['a container', 2_000, undefined, true, 7_500],
  ['a container that is still running after ten seconds', 20_000, undefined, true, 5_000],
  ['a container with a long stop_timeout', 2_000, 600_000, true, 30_000],
])(
  '%s ships its last log lines within the time that it has to stop',
  (_, elapsedMs, stopMsMax, isContainer, ms) => {
    expect(computeFlushTimeoutMs(elapsedMs, stopMsMax, isContainer)).toBe(ms)
  },
)
