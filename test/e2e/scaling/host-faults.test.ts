/**
 * Checks that the number of replicas is maintained under load while hosts fail or undergo maintenance.
 * Each host is a network namespace.
 */
import { expect, test } from 'vitest'
import { KINDS } from '../../../src/load/index.ts'
import { LONG_TIMEOUT_CHECK } from '../../harness/tier.ts'
import { actsOf, type Disruption, powerLossAndDrain } from './scenarios/acts.ts'
import { runScenario } from './scenarios/run.ts'

test('the replicas of a host that loses power are replaced, and a drain never leaves too few replicas', async () => {
  const { acts, stats } = await runScenario({
    hosts: 3,
    replicas: 3,
    acts: powerLossAndDrain,
    rate: 5,
    // A WebSocket to a host without power would hang until it times out.
    kinds: KINDS.filter(kind => kind !== 'websocket'),
    check: LONG_TIMEOUT_CHECK,
    steadyMs: 2000,
  })
  expect(acts).toMatchObject([
    { name: 'host-1 loses power', enoughMs: expect.any(Number) },
    { name: 'muster drain host-2', replicas: { 'host-2': 0, 'host-3': 3 } },
  ])
  expect(stats).toMatchObject({ lost: 0, doubled: 0 })
})

test('a hung replica, an overload and a killed agent lose only the requests that the hung replica was handling', {
  tags: 'slow',
}, async () => {
  const { acts, stats } = await runScenario({
    hosts: 2,
    replicas: 3,
    acts: tier => actsOf(['hang', 'overload', 'agent'], tier),
    rate: 5,
  })
  expect(acts).toMatchObject([
    { name: 'a replica on host-1 hangs', enoughMs: expect.any(Number) },
    { name: 'the pool is overloaded' },
    { name: 'kill -9 the agent of lb' },
  ])
  expect(stats.held).toBeGreaterThan(0)
  expect(stats.lost).toBe(stats.held)
})

test.for<[string, { hosts: number; containers?: boolean; hostsBalance?: boolean }, Disruption[]]>([
  ['three hosts', { hosts: 3 }, ['freeze', 'split', 'shutdown']],
  ['containers', { hosts: 2, containers: true }, ['power-loss', 'drain']],
  ['a load balancer on each host', { hosts: 2, hostsBalance: true }, ['power-loss', 'shutdown']],
])(
  'with %s, each disruption leaves exactly the desired number of replicas, and loses no request',
  { tags: 'slow' },
  async ([, site, disruptions]) => {
    const replicas = site.hosts + 1
    const { stats } = await runScenario({ ...site, replicas, acts: tier => actsOf(disruptions, tier) })
    expect(stats).toMatchObject({ lost: 0, doubled: 0 })
  },
)
