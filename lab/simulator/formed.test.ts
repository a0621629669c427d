import { expect, test, vi } from 'vitest'
import type { Timing } from '../../src/gossip/memberlist/index.ts'
import { SimulatedRing } from './simulated-ring.ts'

test.each([false, true])(
  'a ring that starts formed agrees from the first moment on (Serf: %s)',
  serf => {
    const ring = new SimulatedRing({ members: 60, seed: 7, serf, formed: true })
    expect(ring.discord()).toBeUndefined()
    ring.clock.advance(20_000)
    expect(ring.discord()).toBeUndefined()
    ring.stop('m3')
    ring.start('m61').join(ring.member('m1').address)
    expect(ring.runUntil(ring.converged, 60_000), ring.discord()).toBeDefined()
  },
)

test('a slow member suspects members whose answers it has not read yet, and corrects itself when it reads them', () => {
  const ring = new SimulatedRing({ members: 10, seed: 7, formed: true })
  const dead: string[] = []
  ring.onChange = (observer, change, { name }) => {
    if (change === 'leave') dead.push(`${observer.name} ${name}`)
  }
  ring.clock.advance(5000)
  ring.member('m2').slow(40_000)
  ring.clock.advance(40_000)
  expect(dead.filter(line => line.endsWith(' m2')).length).toBe(9)
  expect(dead.filter(line => line.startsWith('m2 ')).length).toBeGreaterThan(0)
  expect(ring.runUntil(ring.converged, 60_000), ring.discord()).toBeDefined()
})

test('a one-way cut loses packets in that direction only', () => {
  const { network, clock } = new SimulatedRing({ members: 2, seed: 1 })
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
  const ring = new SimulatedRing({ members: 40, seed: 1, formed: true })
  const changes: string[] = []
  ring.onChange = (_observer, change) => void changes.push(change)
  const packets = vi.spyOn(ring.network, 'packet')
  ring.clock.advance(60_000)
  expect(changes).toEqual([])
  const packetsPerMemberSecond = packets.mock.calls.length / 40 / 60
  expect(packetsPerMemberSecond).toBeGreaterThan(1.8)
  expect(packetsPerMemberSecond).toBeLessThan(2.8)
})

test('all members know of a join, a leave and a crash within twice the theoretical time', () => {
  // docs/internals/simulation.md has the formulas. These are their results for 60 members.
  const [gossipMs, crashMs] = [864, 10_560]
  const ring = new SimulatedRing({ members: 60, seed: 2, formed: true })
  ring.clock.advance(10_000)
  ring.start('m61').join(ring.member('m1').address)
  expect(ring.runUntil(ring.converged, 2 * gossipMs), ring.discord()).toBeDefined()
  ring.leave('m2')
  const hasLeft = () => ring.running.every(member => member.sees('m2') === 'left')
  expect(ring.runUntil(hasLeft, 2 * gossipMs)).toBeDefined()
  ring.stop('m2')
  ring.stop('m3')
  expect(ring.runUntil(ring.converged, 2 * crashMs), ring.discord()).toBeGreaterThan(4_000)
})

test('with Lifeguard, slow members declare far fewer healthy members dead than without (arXiv 1707.00788)', () => {
  const slow = ['m1', 'm2', 'm3']
  const falsePositives = (timing: Partial<Timing>) => {
    const ring = new SimulatedRing({
      members: 32,
      seed: 1,
      formed: true,
      timing: { suspicionMult: 5, ...timing },
    })
    let count = 0
    ring.onChange = (_observer, change, { name }) => {
      if (change === 'leave' && !slow.includes(name)) count++
    }
    ring.clock.advance(15_000)
    for (let round = 0; round < 4; round++) {
      for (const name of slow) ring.member(name).slow(16_000)
      ring.clock.advance(17_000)
    }
    return count
  }
  const without = falsePositives({ awarenessMaxMultiplier: 1, suspicionMaxTimeoutMult: 1 })
  expect(without).toBeGreaterThan(100)
  expect(falsePositives({})).toBeLessThan(without / 10)
})
