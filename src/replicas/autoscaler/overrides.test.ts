import { expect, test } from 'vitest'
import { type StateNode, StateCluster } from '../../../test/simulator/state/cluster.ts'
import { Scope, seededRandom } from '../../base/tools/index.ts'
import type { SharedState } from '../../cluster/state/index.ts'
import type { SerfMember } from '../../gossip/serf/index.ts'
import { Overrides } from './overrides.ts'
import { recordTags } from '../../../test/simulator/record-tags.ts'

/**
 * Starts a host that runs `web`, with the replica count manually set to 8. `other` is the only other
 * member.
 */
async function startHost() {
  const cluster = await StateCluster.start(1, seededRandom(1))
  const state = (cluster.nodes[0] as StateNode).agent?.state as SharedState
  const other = {
    name: 'other',
    status: 'alive',
    tags: recordTags({ replicas: { web: { min: 1, max: 1, pool: 'web' } } }),
  }
  const listeners: (() => void)[] = []
  const serf = {
    members: () => [other as SerfMember],
    local: () => ({ name: 'host' }) as SerfMember,
    onChange: (listener: () => void) => {
      listeners.push(listener)
      return () => undefined
    },
  }
  const overrides = new Overrides(['web'], { clock: cluster.clock, serf, state }, new Scope())
  void overrides.set('web', 8)
  const removeOtherScale = () => {
    other.tags = {}
    for (const listener of listeners) listener()
  }
  return { cluster, overrides, removeOtherScale }
}

test("a manual replica count is dropped when the last host removes the service's `scale` setting", async () => {
  const { overrides, removeOtherScale } = await startHost()
  overrides.configure([])
  expect(overrides.get('web')).toBe(8)
  removeOtherScale()
  expect(overrides.get('web')).toBeUndefined()
})

test("a host that stopped running a service long ago does not drop the service's manual replica count", async () => {
  const { cluster, overrides, removeOtherScale } = await startHost()
  overrides.configure([])
  await cluster.run(120_000)
  removeOtherScale()
  expect(overrides.get('web')).toBe(8)
})
