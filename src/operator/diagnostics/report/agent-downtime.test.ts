import { expect, test } from 'vitest'
import { VirtualClock } from '../../../../test/simulator/index.ts'
import { AgentDowntime } from './agent-downtime.ts'

test.for([
  ['the first agent of a host reports no gap', 0],
  ["a later agent reports the gap since the previous agent's last heartbeat", 5_000],
] as const)('%s, even if a pass runs while it is starting', async ([, previousBeatMs]) => {
  const clock = new VirtualClock()
  clock.advance(60_000)
  let beatAtMs: number = previousBeatMs
  const entries: object[] = []
  const gaps = new AgentDowntime({
    clock,
    eventLog: {
      lastIndex: 0,
      append: entry => entries.push(entry) as never,
      read: () => Promise.resolve({ records: [], more: false, damaged: 0 }),
    },
    heartbeat: { read: async () => beatAtMs, beat: async atMs => void (beatAtMs = atMs) },
    node: 'lb-1',
  })
  const starting = gaps.start()
  gaps.recordHeartbeat()
  clock.advance(3)
  await starting
  expect(entries).toMatchObject(
    previousBeatMs === 0 ? [] : [{ event: 'absent', sinceMs: previousBeatMs }],
  )
})
