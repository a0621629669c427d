import { expect, test } from 'vitest'
import { VirtualClock } from '../../../test/support/index.ts'
import { silentLog } from '../../base/tools/index.ts'
import { HostConditions } from './conditions.ts'
import { NodeTags } from './node-tags.ts'

function startAgent({ hasStopped = false, hasApplication = true } = {}) {
  const clock = new VirtualClock()
  const host = { state: 'ready', cpuWaitMs: 0, hasStopped }
  const tags = new NodeTags({}, [], {
    clock,
    log: silentLog,
    supervisor: { services: () => [] },
    file: undefined,
  })
  if (hasApplication) tags.setDeploy('shop', 1)
  const conditions = new HostConditions({
    clock,
    tags,
    supervisor: { services: () => [host as never] },
    marker: { write: () => void (host.hasStopped = true), removeIfExists: () => hasStopped },
    readCpuWaitMs: () => host.cpuWaitMs,
  })
  /**
   * Advances the clock by `seconds`, with one pass each second. In each second, the agent waits
   * `cpuWaitMs` for a CPU.
   * @returns the conditions that the host announces afterwards, separated by commas
   */
  const run = (seconds: number, cpuWaitMs = 0) => {
    for (let second = 0; second < seconds; second++) {
      clock.advance(1_000)
      host.cpuWaitMs += cpuWaitMs
      conditions.updateAndAnnounce()
    }
    return [...tags.record.record.conditions.keys()].join()
  }
  return { host, conditions, run }
}

test('a host announces that it is stopping, and after a reboot that it is starting, each for a limited time (O31)', () => {
  const before = startAgent()
  expect(before.run(1)).toBe('')
  before.conditions.announceStop()
  expect([before.run(1), before.run(200)]).toEqual(['stopping', ''])

  const { run } = startAgent({ hasStopped: before.host.hasStopped })
  expect([run(0), run(41)]).toEqual(['starting', ''])
})

test('a host stops announcing that it is starting even if one of its services never becomes ready', () => {
  const { host, run } = startAgent({ hasStopped: true })
  host.state = 'backoff'
  expect([run(140), run(11)]).toEqual(['starting', ''])
})

test("a host without applications doesn't announce that it is stopping, because it isn't expected to return", () => {
  const { conditions, run } = startAgent({ hasApplication: false })
  conditions.announceStop()
  expect(run(1)).toBe('')
})

test('a host is overloaded if its agent keeps waiting for a CPU, but not while it is merely busy (O33)', () => {
  const { run } = startAgent()
  expect([run(20, 2_000), run(120, 500), run(2, 1_500), run(1, 1_500), run(290), run(11)]).toEqual([
    '',
    '',
    '',
    'overloaded',
    'overloaded',
    '',
  ])
})
