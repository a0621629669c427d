/**
 * Tests the decisions about when to scale through an orchestrator. The tests with real orchestrators
 * are in `test/slow`.
 */
import { expect, test } from 'vitest'
import { systemClock } from '../../../base/tools/index.ts'
import type { WorkloadState } from '../../../balancer/providers/index.ts'
import { WorkloadOrchestrator } from './workload-orchestrator.ts'

const { signal } = new AbortController()

function orchestratorWith(first: Partial<WorkloadState> = {}) {
  const world = { state: { name: 'service web', replicas: 2, ...first } as WorkloadState, nowMs: 0 }
  const workload = {
    observe: () => Promise.resolve(world.state),
    scaleTo(replicas: number) {
      world.state = { ...world.state, replicas }
      return Promise.resolve()
    },
  }
  const clock = { ...systemClock, nowMs: () => world.nowMs }
  return { world, orchestrator: new WorkloadOrchestrator(workload, 'web', clock) }
}

test.each([
  [{ autoscaler: 'an autoscaler' }, 'scale-orchestrator-taken'],
  [{ deployment: 'a rolling update' }, 'scale-orchestrator-waits'],
])('the replica count is left alone while the workload has %o', async (state, code) => {
  const { world, orchestrator } = orchestratorWith(state)
  await orchestrator.scaleTo(5, signal)
  expect([world.state.replicas, orchestrator.alert(5)?.code]).toEqual([2, code])
})

test.each([
  [10_000, 2],
  [600_000, 5],
])(
  'if another tool resets the count after %d ms, there are %d replicas after the fourth call',
  async (afterMs, replicas) => {
    const { world, orchestrator } = orchestratorWith()
    for (let call = 0; call < 4; call++) {
      world.nowMs += afterMs
      world.state = { ...world.state, replicas: 2 }
      await orchestrator.scaleTo(5, signal)
    }
    expect(world.state.replicas).toBe(replicas)
    world.nowMs += 600_000
    await orchestrator.scaleTo(5, signal)
    expect(world.state.replicas).toBe(5)
  },
)

test('manual changes between calls that take effect are not treated as a conflict with another tool', async () => {
  const { world, orchestrator } = orchestratorWith()
  for (let round = 0; round < 4; round++) {
    await orchestrator.scaleTo(5, signal)
    await orchestrator.scaleTo(4, signal)
    world.state = { ...world.state, replicas: 9 }
  }
  await orchestrator.scaleTo(50, signal)
  expect(world.state.replicas).toBe(50)
})
