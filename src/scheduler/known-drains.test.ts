import { expect, test } from 'vitest'
import { systemClock } from '../base/index.ts'
import type { PeerQueries } from '../cluster/index.ts'
import type { Engine } from '../serf/index.ts'
import { KnownDrains } from './known-drains.ts'

test.for([
  ['failed', 1],
  ['left', 0],
] as const)('two minutes after the last balancer has %s, a host has %i drains', ([status, drains]) => {
  let nowMs = 0
  const known = new KnownDrains([{ server: 'a', forced: true }], {
    clock: { ...systemClock, nowMs: () => nowMs },
    serf: { members: () => [{ name: 'lb', status, tags: { role: 'balancer' } }] } as unknown as Engine,
    peers: {} as PeerQueries,
    onChange: () => undefined,
  })
  known.update()
  expect(known.drains).toHaveLength(1)
  nowMs = 120_000
  known.update()
  expect(known.drains).toHaveLength(drains)
})
