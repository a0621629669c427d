import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { VirtualClock } from '../../../test/support/index.ts'
import { recordWith } from '../../../test/simulator/record-tags.ts'
import { Listeners, Scope, seededRandom, silentLog } from '../../base/tools/index.ts'
import type { SerfMember } from '../../gossip/serf/index.ts'
import { collectReplies, type PeerRequests } from '../peers/index.ts'
import { type OwnRecord, RecordCopy, recordOf } from '../tags/index.ts'
import { RECORD_TAG } from '../tags/tags.ts'
import { MemberRecords } from './member-records.ts'

const poolsFrom = (firstPort: number, length = 50) =>
  new Map(Array.from({ length }, (_, i) => [`app${i}_web`, String(firstPort + i)]))

/**
 * Simulates the load balancer `lb`, which keeps a copy of the large record of the member `big`. `other`
 * is a third member.
 */
function cluster(scope: Scope) {
  const clock = new VirtualClock()
  const big = recordWith({})
  big.set('pools', poolsFrom(20_000))
  const changes = new Listeners('changes', silentLog)
  const memberWith = (name: string, tags = {}) => ({ name, status: 'alive', tags }) as SerfMember
  const members = [memberWith('lb'), memberWith('big'), memberWith('other')]
  let extend = (member: SerfMember) => member
  const sources: Record<string, OwnRecord | undefined> = { big }
  const asked: string[] = []
  const askEach = (nodes: string[]) =>
    collectReplies(nodes, async node => {
      asked.push(node)
      if (sources[node] === undefined) throw new Error('no response')
      return { lines: sources[node].copy.lines }
    })
  const serf = {
    members: () => members.map(extend),
    local: () => members[0] as SerfMember,
    onChange: (listener: () => void) => changes.add(listener),
    extendMembers(given: typeof extend) {
      extend = given
      return () => changes.notify()
    },
  }
  const peers = { askEach: askEach as PeerRequests['askEach'] }
  new MemberRecords({ clock, random: seededRandom(1), serf, peers, own: () => RecordCopy.EMPTY }, scope)
  return {
    big,
    sources,
    asked,
    seen: (index = 1) => recordOf(serf.members()[index] as SerfMember),
    gossip: (index = 1, name = 'big') => {
      members[index] = memberWith(name, { [RECORD_TAG]: big.buildTagValue(400) })
      changes.notify()
    },
    settle: async () => {
      for (let second = 0; second < 30; second++) {
        await new Promise(resolve => setImmediate(resolve))
        clock.advance(1_000)
      }
    },
  }
}

test('a large record is fetched once, and a later crash is propagated by the tag alone', async () => {
  await using scope = new Scope()
  const { big, asked, seen, gossip, settle } = cluster(scope)
  gossip()
  expect(seen().isStale).toBe(true)
  await settle()
  expect(seen()).toMatchObject({ pools: poolsFrom(20_000), isStale: false })

  big.set('pools', poolsFrom(20_000).set('app3_web', ''))
  gossip()
  expect([seen().pools.get('app3_web'), seen().isStale]).toEqual(['', false])
  await settle()
  expect(asked).toEqual(['big'])
})

test('if a member is unreachable, its record is fetched from another member, but a wrong copy is rejected', async () => {
  await using scope = new Scope()
  const { big, sources, seen, gossip, settle } = cluster(scope)
  Object.assign(sources, { big: undefined, other: recordWith({ pools: { app0_web: '666' } }) })
  gossip()
  await settle()
  expect([seen().pools.get('app0_web'), seen().isStale]).toEqual([undefined, true])
  sources['other'] = big
  await settle()
  expect(seen()).toMatchObject({ pools: poolsFrom(20_000), isStale: false })
})

test('a copy converges to the record, regardless of which changes gossip lost', async () => {
  const step = fc.record({
    first: fc.nat(49),
    count: fc.nat(50),
    port: fc.nat(3),
    isLost: fc.boolean(),
  })
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 12 }), async steps => {
      await using scope = new Scope()
      const { big, seen, gossip, settle } = cluster(scope)
      const pools = poolsFrom(20_000)
      for (const { first, count, port, isLost } of steps) {
        for (const pool of [...poolsFrom(0).keys()].slice(first, first + count))
          if (port === 0) pools.delete(pool)
          else pools.set(pool, String(port))
        big.set('pools', pools)
        if (!isLost) gossip()
        if (!isLost && !seen().isStale) expect(seen().pools).toEqual(pools)
        await new Promise(resolve => setImmediate(resolve))
      }
      gossip()
      await settle()
      expect([seen().pools, seen().isStale]).toEqual([pools, false])
    }),
  )
})

test('when two huge records arrive at once, the second one is read after a pause', async () => {
  await using scope = new Scope()
  const { big, sources, seen, gossip, settle } = cluster(scope)
  big.set('pools', poolsFrom(20_000, 1_000))
  sources['other'] = big
  gossip()
  gossip(2, 'other')
  await new Promise(resolve => setImmediate(resolve))
  expect([seen(1).isStale, seen(2).isStale]).toEqual([false, true])
  await settle()
  expect(seen(2).isStale).toBe(false)
})
