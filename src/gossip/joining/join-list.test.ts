import { expect, test } from 'vitest'
import { type JoinMember, type ClusterView, isPeerJoined } from './join-list.ts'

const member = (name: string, ip: string, isAlive = true): JoinMember => ({
  name,
  ip,
  port: 7946,
  isAlive,
})
const cluster = (...others: JoinMember[]): ClusterView => ({
  self: member('self', '10.0.0.1'),
  others,
})
const answered = (ips: string[], alive: string[] = []) => ({
  addresses: ips.map(ip => ({ ip, port: 7946 })),
  aliveMembers: alive,
})

test("this node's own address counts as joined", () => {
  expect(isPeerJoined('10.0.0.1', undefined, cluster())).toBe(true)
  expect(isPeerJoined('self/10.0.0.1:7946', undefined, cluster())).toBe(true)
})

test('an address that has not responded yet does not count as joined, even if gossip already found its member', () => {
  expect(isPeerJoined('10.0.0.2', undefined, cluster(member('b', '10.0.0.2')))).toBe(false)
})

test("an IP address counts as joined while its member is alive, whatever the member's name or the address's notation", () => {
  const at = answered(['10.0.0.2'])
  expect(isPeerJoined('10.0.0.2', at, cluster(member('b', '10.0.0.2')))).toBe(true)
  expect(
    isPeerJoined('10.0.0.2:7946', at, cluster(member('b', '10.0.0.2', false), member('c', '10.0.0.3'))),
  ).toBe(false)
  expect(
    isPeerJoined('10.0.0.2', at, cluster(member('b', '10.0.0.2', false), member('b2', '10.0.0.2'))),
  ).toBe(true)
  expect(
    isPeerJoined('[FD00:0::2]:7946', answered(['fd00::2']), cluster(member('b', 'fd00::2', false))),
  ).toBe(false)
})

test('a host name counts as joined while all the peers that responded at its addresses are alive', () => {
  const at = answered(['10.0.0.2', '10.0.0.3'])
  expect(isPeerJoined('seeds', at, cluster(member('b', '10.0.0.2'), member('c', '10.0.0.3')))).toBe(
    true,
  )
  expect(
    isPeerJoined('seeds', at, cluster(member('b', '10.0.0.2'), member('c', '10.0.0.3', false))),
  ).toBe(false)
})

test('an address that no member announces counts as joined while all members from when it responded are still alive', () => {
  const at = answered(['192.0.2.1'], ['b', 'c'])
  expect(isPeerJoined('192.0.2.1', at, cluster(member('b', '10.0.0.2'), member('c', '10.0.0.3')))).toBe(
    true,
  )
  expect(
    isPeerJoined('192.0.2.1', at, cluster(member('b', '10.0.0.2'), member('c', '10.0.0.3', false))),
  ).toBe(false)
  expect(isPeerJoined('192.0.2.1', answered([]), cluster(member('b', '10.0.0.2', false)))).toBe(false)
})
