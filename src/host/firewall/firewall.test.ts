import { expect, test } from 'vitest'
import { makeServiceSpec } from '../supervisor/index.ts'
import { listExpectedPorts, listLocalUdpPorts } from './access.ts'
import { listAllowedMembers } from './members.ts'
import { listSocketsToBlock, computePortRules, RecentPorts } from './ports.ts'
import { computeTableName, buildTableCommands } from './table.ts'

const LB = { name: 'lb', ip: '10.0.0.1' }

test('a member that the previous agent knew is allowed until its entry expires, or until gossip has newer information', () => {
  const saved = [{ ...LB, forgetAtMs: 100 }]
  expect(listAllowedMembers(saved, [], 99)).toEqual(saved)
  expect(listAllowedMembers(saved, [], 100)).toEqual([])
  expect(listAllowedMembers(saved, [{ ...LB, ip: '10.0.0.2' }], 0)).toEqual([{ ...LB, ip: '10.0.0.2' }])
})

test('a member that the cluster has forgotten is no longer allowed through the firewall', () => {
  expect(listAllowedMembers([LB], [], 0)).toEqual([])
})

test('a container bridge counts as part of this host, but an uplink bridge does not', () => {
  const interfaces = ['eth0', 'br0', 'br-ex', 'br-0123456789ab', 'docker0']
  const text = buildTableCommands(
    computeTableName('/s'),
    computePortRules([], new Map(), false),
    [],
    interfaces,
  )
  expect(text).toContain('iifname { "br-0123456789ab", "docker0", "lo" } return')
})

test("one application's public port does not open another application's port with the same number", () => {
  const port = { port: 5432, protocol: 'tcp' } as const
  const serviceOf = (name: string, more: object) =>
    makeServiceSpec(name, ['x'], { application: name, user: name, ...more })
  const specs = [serviceOf('a', { public_ports: [port] }), serviceOf('b', { port: 5432 })]
  const rules = computePortRules(specs, new Map(Object.entries({ a: 901, b: 902 })), false)
  expect(rules).toMatchObject({ closed: [port], uids: [901, 902], open: [{ ...port, uid: 901 }] })
  // An application also can't get a public port closed by listening on the same port number, even if
  // the agent doesn't see the owner's socket.
  const sockets = [901, 902].map(uid => ({ ...port, uid }))
  expect([listSocketsToBlock(sockets, rules), listSocketsToBlock(sockets.slice(1), rules)]).toEqual([
    [],
    [],
  ])
})

test("another program's port stays open even if its socket is briefly missing from the list of sockets", () => {
  const socketOf = (uid: number) => ({ port: 7946, protocol: 'udp', uid }) as const
  const rules = { ...computePortRules([], new Map(), false), uids: [901] }
  const others = new RecentPorts(100)
  others.renew([socketOf(0)], 0)
  const closedAt = (nowMs: number) =>
    listSocketsToBlock([socketOf(901), ...others.renew([], nowMs)], rules)
  expect([closedAt(100), closedAt(101)]).toEqual([[], [socketOf(901)]])
})

test('two agents on the same host use different nftables tables', () => {
  expect(computeTableName('/a')).not.toBe(computeTableName('/b'))
})

test("an application may connect to its own database before the database's host has announced it", () => {
  const applications = [{ name: 'blog', addresses: [{ ip: '10.0.0.2', port: 31_000 }] }]
  expect(listExpectedPorts('10.0.0.2', applications)).toEqual({ 'tcp-31000': 'blog' })
  expect(listExpectedPorts('10.0.0.3', applications)).toEqual({})
})

test("binding a neighbor's UDP port at another address doesn't give access to that port", () => {
  const port = { port: 8125, protocol: 'udp' } as const
  const owners = new Map([901, 902].map(uid => [uid, `of-${uid}`]))
  const callersWith = (...uids: number[]) => {
    const sockets = uids.map(uid => ({ ...port, uid, ip: '0.0.0.0' }))
    return listLocalUdpPorts([{ ...port, callers: ['of-901'] }], sockets, owners)[0]?.callers
  }
  expect([callersWith(901), callersWith(901, 902), callersWith(901, 0)]).toEqual([
    ['of-901'],
    [],
    undefined,
  ])
})
