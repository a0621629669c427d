import { expect, test, vi } from 'vitest'
import type { ProfileTiming } from '../../src/gossip/memberlist/index.ts'
import { SimulatedCluster } from './simulated-cluster.ts'

test.each([false, true])(
  'a cluster that starts already formed agrees from the very beginning (Serf: %s)',
  serf => {
    const cluster = new SimulatedCluster({ members: 60, seed: 7, serf, formed: true })
    expect(cluster.discord()).toBeUndefined()
    cluster.clock.advance(20_000)
    expect(cluster.discord()).toBeUndefined()
    cluster.stop('m3')
    cluster.start('m61').join(cluster.member('m1').address)
    expect(cluster.runUntil(cluster.converged, 60_000), cluster.discord()).toBeDefined()
  },
)

test('a slow member suspects members whose responses it has not read yet, and corrects itself when it reads them', () => {
  const cluster = new SimulatedCluster({ members: 10, seed: 7, formed: true })
  const dead: string[] = []
  cluster.onChange = (observer, change, { name }) => {
    if (change === 'leave') dead.push(`${observer.name} ${name}`)
  }
  cluster.clock.advance(5000)
  cluster.member('m2').slow(40_000)
  cluster.clock.advance(40_000)
  expect(dead.filter(line => line.endsWith(' m2')).length).toBe(9)
  expect(dead.filter(line => line.startsWith('m2 ')).length).toBeGreaterThan(0)
  expect(cluster.runUntil(cluster.converged, 60_000), cluster.discord()).toBeDefined()
})

test('a one-way network partition drops packets in only one direction', () => {
  const { network, clock } = new SimulatedCluster({ members: 2, seed: 1 })
  const mend = network.sever(['m1'], true)
  const arrived: string[] = []
  const send = () => {
    network.packet('m1', 'm2', () => arrived.push('there'))
    network.packet('m2', 'm1', () => arrived.push('back'))
    clock.advance(10)
  }
  send()
  mend()
  send()
  expect(arrived.toSorted()).toEqual(['back', 'back', 'there'])
})

test('in an undisturbed cluster nobody is declared dead, and each member sends a ping and an ack per second', () => {
  const cluster = new SimulatedCluster({ members: 40, seed: 1, formed: true })
  const changes: string[] = []
  cluster.onChange = (_observer, change) => void changes.push(change)
  const packets = vi.spyOn(cluster.network, 'packet')
  cluster.clock.advance(60_000)
  expect(changes).toEqual([])
  const packetsPerMemberSecond = packets.mock.calls.length / 40 / 60
  expect(packetsPerMemberSecond).toBeGreaterThan(1.8)
  expect(packetsPerMemberSecond).toBeLessThan(2.8)
})

test('all members learn of a join, a leave and a crash within twice the theoretical time', () => {
  // The theoretical times for 60 members, from the formulas in docs/internals/simulation.md.
  const gossipMs = 864
  const crashMs = 10_560
  const cluster = new SimulatedCluster({ members: 60, seed: 2, formed: true })
  cluster.clock.advance(10_000)
  cluster.start('m61').join(cluster.member('m1').address)
  expect(cluster.runUntil(cluster.converged, 2 * gossipMs), cluster.discord()).toBeDefined()
  cluster.leave('m2')
  const hasLeft = () => cluster.running.every(member => member.sees('m2') === 'left')
  expect(cluster.runUntil(hasLeft, 2 * gossipMs)).toBeDefined()
  cluster.stop('m2')
  cluster.stop('m3')
  expect(cluster.runUntil(cluster.converged, 2 * crashMs), cluster.discord()).toBeGreaterThan(4_000)
})

test('with Lifeguard, slow members declare far fewer healthy members dead than without (arXiv 1707.00788)', () => {
  const slow = ['m1', 'm2', 'm3']
  const falsePositives = (timing: Partial<ProfileTiming>) => {
    const cluster = new SimulatedCluster({
      members: 32,
      seed: 1,
      formed: true,
      timing: { suspicionMult: 5, ...timing },
    })
    let count = 0
    cluster.onChange = (_observer, change, { name }) => {
      if (change === 'leave' && !slow.includes(name)) count++
    }
    cluster.clock.advance(15_000)
    for (let round = 0; round < 4; round++) {
      for (const name of slow) cluster.member(name).slow(16_000)
      cluster.clock.advance(17_000)
    }
    return count
  }
  const without = falsePositives({ awarenessMaxMultiplier: 1, suspicionMaxTimeoutMult: 1 })
  expect(without).toBeGreaterThan(100)
  expect(falsePositives({})).toBeLessThan(without / 10)
})
