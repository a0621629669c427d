import { expect, test } from 'vitest'
import { VirtualClock } from '../../../test/support/index.ts'
import { coalesceEvents } from './coalesce.ts'
import type { SerfEvent } from './events.ts'
import type { SerfMember } from './member.ts'

function member(name: string): SerfMember {
  const versions = {
    protocolMin: 1,
    protocolMax: 5,
    protocolCur: 2,
    delegateMin: 2,
    delegateMax: 5,
    delegateCur: 5,
  }
  const address = { ip: '10.0.0.1', addr: Uint8Array.of(10, 0, 0, 1), port: 7946 }
  return { name, ...address, tags: {}, status: 'alive', ...versions, statusLTime: 0, goneAtMs: 0 }
}

const a = member('a')
const b = member('b')

function coalescer(options = {}) {
  const clock = new VirtualClock()
  const delivered: SerfEvent[] = []
  const listener = coalesceEvents(event => delivered.push(event), clock, options)
  return { clock, delivered, listener }
}

test('member events are held until a second passes without events and grouped by kind, but user events are not (Serf 13)', () => {
  const { clock, delivered, listener } = coalescer()
  listener({ kind: 'member-join', members: [a] })
  listener({ kind: 'member-join', members: [b] })
  listener({ kind: 'user', name: 'now', payload: new Uint8Array(0), ltime: 1, coalesce: false })
  clock.advance(999)
  expect(delivered.map(event => event.kind)).toEqual(['user'])
  clock.advance(1)
  expect(delivered[1]).toEqual({ kind: 'member-join', members: [a, b] })
})

test('member events are delivered after 3 s even if new events keep arriving (Serf 13)', () => {
  const { clock, delivered, listener } = coalescer()
  for (let elapsedMs = 0; elapsedMs < 3000; elapsedMs += 500) {
    expect(delivered).toEqual([])
    listener({ kind: 'member-join', members: [a] })
    clock.advance(500)
  }
  expect(delivered).toEqual([{ kind: 'member-join', members: [a] }])
})

test('with keepsAll, a member that left and came back within a second is reported with both events, in order (serf#393)', () => {
  const { clock, delivered, listener } = coalescer({ keepsAll: true })
  for (const leaver of [a, b]) listener({ kind: 'member-leave', members: [leaver] })
  for (const joiner of [a, b]) listener({ kind: 'member-join', members: [joiner] })
  listener({ kind: 'member-leave', members: [a] })
  clock.advance(1000)
  expect(delivered).toEqual([
    { kind: 'member-leave', members: [a, b] },
    { kind: 'member-join', members: [a, b] },
    { kind: 'member-leave', members: [a] },
  ])
})

test('with keepsAll, a member that looked failed while it was leaving is reported as left only', () => {
  const { clock, delivered, listener } = coalescer({ keepsAll: true })
  listener({ kind: 'member-failed', members: [a] })
  listener({ kind: 'member-failed', members: [b] })
  listener({ kind: 'member-leave', members: [a] })
  clock.advance(1000)
  expect(delivered).toEqual([
    { kind: 'member-failed', members: [b] },
    { kind: 'member-leave', members: [a] },
  ])
})

test('with keepsAll, a member that failed, returned and then left is reported with all three events', () => {
  const { clock, delivered, listener } = coalescer({ keepsAll: true })
  for (const kind of ['member-failed', 'member-join', 'member-leave'] as const)
    listener({ kind, members: [a] })
  clock.advance(1000)
  expect(delivered.map(event => event.kind)).toEqual(['member-failed', 'member-join', 'member-leave'])
})
