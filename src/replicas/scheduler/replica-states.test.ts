import { setImmediate as nextTurn } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { VirtualClock } from '../../../test/simulator/virtual-clock.ts'
import type { PeerQueries } from '../../cluster/peers/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import type { ServiceStatus } from '../../host/supervisor/index.ts'
import { ReplicaStates } from './replica-states.ts'

type Balancer = 'silent' | 'refuses' | 'uses'

/**
 * Creates a host with one ready replica.
 * @returns a function that lets `seconds` pass while the load balancer behaves as given, and then
 *   returns the replica's state
 */
function readyReplica() {
  const clock = new VirtualClock()
  const responses = new Map<string, object>()
  const states = new ReplicaStates({
    clock,
    serf: {
      members: () => [{ name: 'lb', status: 'alive', tags: { role: 'balancer' } }],
      local: () => ({ name: 'a' }),
    } as unknown as Serf,
    peers: { askBalancers: async () => responses } as unknown as PeerQueries,
    newInstances: new Set(),
    onChange: () => {},
  })
  const status = { name: 'web', state: 'ready', instance: { id: '1' }, endpoint: { pool: 'web' } }
  const stateNow = () => states.deriveReplicas([status as ServiceStatus], () => false)[0]?.state
  return async (balancer: Balancer, seconds: number) => {
    if (balancer === 'silent') responses.clear()
    else responses.set('lb', { hasPool: true, isInTraffic: balancer === 'uses' })
    for (let tenths = 0; tenths < seconds * 10; tenths++) {
      stateNow()
      clock.advance(100)
      await nextTurn()
    }
    return stateNow()
  }
}

test('a replica that the load balancer cannot reach fails, even if the load balancer did not respond at first', async () => {
  const stateAfter = readyReplica()
  expect(await stateAfter('silent', 5)).toBe('serving')
  expect(await stateAfter('refuses', 15)).toBe('failed')
})

test('a load balancer that was unresponsive for a long time gets time to put a replica into rotation', async () => {
  const stateAfter = readyReplica()
  await stateAfter('silent', 60)
  expect(await stateAfter('refuses', 5)).not.toBe('failed')
  expect(await stateAfter('uses', 3)).toBe('serving')
})
