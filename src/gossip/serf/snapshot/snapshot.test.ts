import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import type { SerfMember } from '../member.ts'
import { Snapshot } from './snapshot.ts'

function member(name: string): SerfMember {
  const versions = {
    protocolMin: 1,
    protocolMax: 5,
    protocolCur: 2,
    delegateMin: 2,
    delegateMax: 5,
    delegateCur: 5,
  }
  const at = { ip: '10.0.0.1', addr: Uint8Array.of(10, 0, 0, 1), port: 7946 }
  return { name, ...at, tags: {}, status: 'alive', ...versions, statusLTime: 0, goneAtMs: 0 }
}

test('a snapshot keeps the alive members, and a leave clears them unless the agent is set to rejoin after leaving (Serf 14)', () => {
  const text =
    'alive: a b 10.0.0.1:7946\nalive: c 10.0.0.2:7946\nnot-alive: c\nclock: 7\n???\nevent-clock: 3\nalive: half'
  const snapshot = new Snapshot(false)
  expect(snapshot.replay(text)).toBe(1)
  expect([...snapshot.nodes]).toEqual([['a b', '10.0.0.1:7946']])
  expect(snapshot.clocks).toEqual({ clock: 7, eventClock: 3, queryClock: 0 })
  snapshot.replay('leave\n')
  expect([...snapshot.nodes]).toEqual([])
  const rejoining = new Snapshot(true)
  rejoining.replay(`${text}\nleave\n`)
  expect([...rejoining.nodes.keys()]).toContain('a b')
})

for (const name of ['snapshot-running', 'snapshot-after-leave', 'snapshot-just-compacted']) {
  test(`the recorded ${name} has no invalid line, and replaying it gives its peers and clocks`, () => {
    const file = new URL('../../../../test/fixtures/vectors/serf.json', import.meta.url)
    const vectors = JSON.parse(readFileSync(file, 'utf8')) as {
      name: string
      hex: string
      decoded: { lines: string[] }
    }[]
    const { hex, decoded } = vectors.find(vector => vector.name === name) as (typeof vectors)[number]
    const snapshot = new Snapshot(false)
    expect(snapshot.replay(Buffer.from(hex, 'hex').toString())).toBe(0)
    const afterLeave = decoded.lines.slice(decoded.lines.lastIndexOf('leave') + 1)
    const last = (key: string) =>
      Number(afterLeave.findLast(line => line.startsWith(`${key}: `))?.split(' ')[1] ?? 0)
    expect(snapshot.clocks).toEqual({
      clock: last('clock'),
      eventClock: last('event-clock'),
      queryClock: last('query-clock'),
    })
    const alive = new Map<string, string>()
    for (const line of afterLeave) {
      const [key, node = '', address = ''] = line.split(' ')
      if (key === 'alive:') alive.set(node, address)
      if (key === 'not-alive:') alive.delete(node)
    }
    expect(Object.fromEntries(snapshot.nodes)).toEqual(Object.fromEntries(alive))
    if (name === 'snapshot-just-compacted')
      expect(Buffer.from(snapshot.formatCompacted()).toString('hex')).toBe(hex)
  })
}

test("a compacted snapshot has the same content, and a member's name cannot add a line to it", () => {
  const snapshot = new Snapshot(false)
  for (const name of ['self', 'a', 'x\nleave'])
    snapshot.recordEvent({ kind: 'member-join', members: [member(name)] })
  const again = new Snapshot(false)
  expect(again.replay(snapshot.formatCompacted())).toBe(0)
  expect([...again.nodes.keys()]).toEqual(['self', 'a'])
})
