import { expect, test } from 'vitest'
import { VirtualClock } from '../../../../test/simulator/index.ts'
import { silentLog } from '../../../base/tools/index.ts'
import { SinkHealth } from './sink-health.ts'

test('a log sink that rejects the warnings about itself does not cause a flood of warnings', () => {
  const clock = new VirtualClock()
  let lineCount = 0
  const count = () => {
    lineCount++
  }
  const health = new SinkHealth({ clock, log: { ...silentLog, warn: count, info: count } })
  for (let round = 0; round < 50; round++) {
    health.record({ problem: 'busy' })
    health.record({ count: 3, rejected: { count: 1, reason: 'too old' } })
    clock.advance(1_000)
  }
  expect(lineCount).toBe(3)
  expect(health.status()).toEqual({
    shippedRecords: 100,
    rejected: { records: 50, reason: 'too old', agoMs: 1_000 },
  })
})
