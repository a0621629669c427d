import { expect, test } from 'vitest'
import { makeServiceSpec } from '../supervisor/index.ts'
import { membersAfter } from './members.ts'
import { closedAmong, portRulesOf, RecentPorts } from './ports.ts'
import { tableOf, tableText } from './table.ts'

const LB = { name: 'lb', ip: '10.0.0.1' }

test("an earlier agent's member is let in until its time is over, or the cluster knows better", () => {
  const saved = [{ ...LB, forgetAtMs: 100 }]
  expect(membersAfter(saved, [], 99)).toEqual(saved)
  expect(membersAfter(saved, [], 100)).toEqual([])
  expect(membersAfter(saved, [{ ...LB, ip: '10.0.0.2' }], 0)).toEqual([{ ...LB, ip: '10.0.0.2' }])
})

test('a member that the cluster has forgotten is no longer let in', () => {
  expect(membersAfter([LB], [], 0)).toEqual([])
})

test("a bridge of containers counts as this host, and an uplink's bridge does not", () => {
  const interfaces = ['eth0', 'br0', 'br-ex', 'br-0123456789ab', 'docker0']
  const text = tableText(tableOf('/s'), portRulesOf([], new Map(), false), [], interfaces)
  expect(text).toContain('iifname { "br-0123456789ab", "docker0", "lo" } return')
})

test("a public port of one application does not open another one's port with that number", () => {
  const port = { port: 5432, protocol: 'tcp' } as const
  const serviceOf = (name: string, more: object) =>
    makeServiceSpec(name, ['x'], { application: name, user: name, ...more })
  const specs = [serviceOf('a', { public_ports: [port] }), serviceOf('b', { port: 5432 })]
  const rules = portRulesOf(specs, new Map(Object.entries({ a: 901, b: 902 })), false)
  expect(rules).toMatchObject({ closed: [port], uids: [901, 902], open: [{ ...port, uid: 901 }] })
  // An application also can't get a public port closed by listening on the same port number, even if
  // the agent doesn't see the owner's socket.
  const sockets = [901, 902].map(uid => ({ ...port, uid }))
  expect([closedAmong(sockets, rules), closedAmong(sockets.slice(1), rules)]).toEqual([[], []])
})

test("another program's port stays open if some listings miss its socket", () => {
  const socketOf = (uid: number) => ({ port: 7946, protocol: 'udp', uid }) as const
  const rules = { ...portRulesOf([], new Map(), false), uids: [901] }
  const others = new RecentPorts(100)
  others.renew([socketOf(0)], 0)
  const closedAt = (nowMs: number) => closedAmong([socketOf(901), ...others.renew([], nowMs)], rules)
  expect([closedAt(100), closedAt(101)]).toEqual([[], [socketOf(901)]])
})

test('two agents of one host have different tables', () => {
  expect(tableOf('/a')).not.toBe(tableOf('/b'))
})
