import { expect, test } from 'vitest'
import { encodeMessage } from '../../src/gossip/memberlist/index.ts'
import { SimulatedRing } from './simulated-ring.ts'
import { listBytes } from './traffic.ts'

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

test('the estimated size of a member list is close to its real size', () => {
  const ring = new SimulatedRing({ members: 100, seed: 1, formed: true })
  const list = ring.member('m1').swim.createPushPull(false)
  const bytes = encodeMessage(list).length
  expect(Math.abs(listBytes(list.nodes, 0) - bytes)).toBeLessThan(bytes / 50)
})
