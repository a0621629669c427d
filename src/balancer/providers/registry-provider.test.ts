/** Tests the rules that apply to all registries. */
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { findRefusalReason } from '../pool/index.ts'
import { expandSearchDomains } from './dns/search.ts'
import { toServers } from './entries.ts'
import { LostServers } from './losses.ts'
import type { Entry } from './registry.ts'

const context = {
  pool: 'web',
  port: 3000,
  list: 'the list',
  addressOf: () => ({ ip: undefined, failure: 'ENOTFOUND' }),
}
const entry = (host: number, more: Partial<Entry> = {}): Entry => ({
  host: `10.0.0.${host}`,
  state: 'ready',
  ...more,
})
const serversOf = (...entries: Entry[]) => toServers(entries, context).servers
const hosts = (...numbers: number[]) => serversOf(...numbers.map(number => entry(number)))
const numbersOf = (servers: readonly { ip: string }[]) => servers.map(({ ip }) => Number(ip.slice(7)))

test('every malicious entry either becomes a server that HAProxy accepts or is reported', async () => {
  const hostile = fc.record({
    name: fc.option(fc.string({ unit: 'binary', maxLength: 200 }), { nil: undefined }),
    host: fc.oneof(fc.ipV4(), fc.ipV6(), fc.string({ unit: 'binary' }), fc.constant('fe80::1%eth0')),
    port: fc.option(fc.oneof(fc.nat(70_000), fc.double()), { nil: undefined }),
    weight: fc.option(fc.oneof(fc.integer(), fc.double()), { nil: undefined }),
    state: fc.constantFrom('ready', 'draining', 'lost'),
  })
  await fc.assert(
    fc.property(hostile, entry => {
      const { servers, refused } = toServers([entry], context)
      expect(servers.length + refused.length).toBe(1)
      expect(servers.map(findRefusalReason)).toEqual(servers.map(() => undefined))
      expect(refused.join()).not.toMatch(/\p{Cc}/u)
    }),
  )
})

test('a duplicate address becomes one server, and servers with a duplicate name are named by their addresses', () => {
  const twice = [entry(1, { state: 'draining', name: 'old' }), entry(1, { name: 'new' })]
  const servers = serversOf(...twice, entry(2, { name: 'web' }), entry(3, { name: 'web' }))
  expect(servers.map(({ name, state }) => `${name} ${state}`)).toEqual([
    'new ready',
    '10.0.0.2:3000 ready',
    '10.0.0.3:3000 ready',
  ])
})

test('large weights are scaled down in proportion, and a weight of 0 drains the server', () => {
  const servers = serversOf(...[1000, 500, 1, 0].map((weight, index) => entry(index, { weight })))
  expect(servers.map(({ weight, state }) => (state === 'ready' ? weight : state))).toEqual([
    256,
    128,
    1,
    'draining',
  ])
})

test('a list that loses up to half of its servers is accepted immediately', () => {
  expect(new LostServers(hosts(1, 2, 3, 4)).observe(hosts(1, 2), 0)).toEqual([])
  expect(new LostServers(hosts(1, 2)).observe(hosts(3, 4), 0)).toEqual([])
})

test('missing servers are kept indefinitely while the list is empty, and for another minute once it is merely too short', () => {
  const losses = new LostServers(hosts(1, 2, 3))
  expect(numbersOf(losses.observe([], 0))).toEqual([1, 2, 3])
  expect(numbersOf(losses.observe([], 3_600_000))).toEqual([1, 2, 3])
  expect(numbersOf(losses.observe(hosts(1), 3_601_000))).toEqual([2, 3])
  expect(losses.observe(hosts(1), 3_662_000)).toEqual([])
})

test('leases that expire one after another do not empty the pool', () => {
  const losses = new LostServers(hosts(1, 2, 3, 4))
  const kept = [[2, 3, 4], [3, 4], [4], []].map((left, second) =>
    numbersOf(losses.observe(hosts(...left), second * 1_000)),
  )
  expect(kept).toEqual([[], [], [3], [3, 4]])
})

test('servers that are replaced repeatedly do not accumulate', () => {
  const losses = new LostServers(hosts(1))
  for (let round = 2; round < 9; round++) expect(losses.observe(hosts(round), round)).toEqual([])
})

test("a server that was draining isn't kept when it disappears from the list", () => {
  const losses = new LostServers(hosts(1, 2))
  expect(
    losses.observe(serversOf(entry(1, { state: 'draining' }), entry(2, { state: 'draining' })), 0),
  ).toEqual([])
  expect(losses.observe([], 1)).toEqual([])
})

test('short hostnames are expanded with the search domains in resolv.conf', () => {
  const pod =
    'search a.test\nsearch prod.svc.cluster.local svc.cluster.local. # old\noptions ndots:5 edns0\n'
  expect(expandSearchDomains('web.prod', pod)).toEqual([
    'web.prod.prod.svc.cluster.local',
    'web.prod.svc.cluster.local',
    'web.prod',
  ])
  expect(expandSearchDomains('web.prod.', pod)).toEqual(['web.prod'])
  expect(expandSearchDomains('tasks.web', 'search lan\noptions ndots:0')).toEqual([
    'tasks.web',
    'tasks.web.lan',
  ])
  expect(expandSearchDomains('web', 'domain lan')).toEqual(['web.lan', 'web'])
})

test("a cloud's metadata address is refused however it is written", () => {
  const spellings = ['FD00:EC2:0::254', '100.100.100.200', '::ffff:6464:64c8', '::ffff:169.254.169.254']
  expect(serversOf(...spellings.map(host => entry(1, { host })))).toEqual([])
})
