import { expect, test } from 'vitest'
import { formatAddress, type LogFields, seededRandom, silentLog } from '../../../base/tools/index.ts'
import { VirtualClock } from '../../../../test/support/index.ts'
import type { JoinMember } from '../join-list.ts'
import { MdnsDiscovery } from './discovery.ts'
import { encodeResponse, encodeQuery } from './records.ts'

const at = (host: number) => ({ ip: `10.0.0.${host}`, port: 7946 })
const self: JoinMember = { ...at(1), name: 'self', isAlive: true }
const own = { cluster: 'shop', node: 'self', address: at(1) }
const responseOf = (host: number) =>
  encodeResponse(encodeQuery('shop', 0), {
    cluster: 'shop',
    node: `n${host}`,
    address: at(host),
  }) as Uint8Array

/** A node in a network where `hosts` answer each question. */
function node(hosts: Set<number>, answers: (address: string) => boolean = () => true) {
  const clock = new VirtualClock()
  const others = new Map<string, JoinMember>()
  const joins: string[] = []
  const asks: number[] = []
  const lines: string[] = []
  const note = (_: LogFields, sentence: string) => void lines.push(sentence)
  const state = { interfaces: 1, errors: [] as string[], views: 0 }
  const cluster = {
    canJoin: () => true,
    view() {
      state.views++
      return { self, others: [...others.values()] }
    },
    async join(addresses: readonly string[]) {
      const address = addresses[0] as string
      joins.push(address)
      if (!answers(address))
        return { contacted: 0, answered: [], errors: [{ address, error: 'refused' }] }
      const [ip = '', port = ''] = address.split(':')
      others.set(address, { name: address, ip, port: Number(port), isAlive: true })
      return { contacted: 1, answered: [{ ip, port: Number(port) }], errors: [] }
    },
  }
  const log = { ...silentLog, warn: note, info: note }
  const discovery = new MdnsDiscovery(
    own,
    { clock, random: seededRandom(1), log },
    cluster,
    () => undefined,
  )
  const multicast = {
    async sendQuery() {
      asks.push(clock.nowMs())
      if (state.interfaces > 0) for (const host of hosts) discovery.handleResponse(responseOf(host))
      return { interfaces: state.interfaces, errors: state.errors }
    },
  }
  const ended = new AbortController()
  const done = discovery.run(multicast, ended.signal)
  const run = async (ms: number) => {
    for (let i = 0; i < ms / 50; i++) {
      clock.advance(50)
      for (let turn = 0; turn < 8; turn++) await Promise.resolve()
    }
  }
  const end = async () => {
    ended.abort()
    await done
  }
  return { clock, others, joins, asks, lines, state, discovery, run, end }
}

const addressOf = (host: number) => formatAddress(at(host))

test('a node sends a query at once, and joins the agents that respond when no new one has responded for 100 ms', async () => {
  const finder = node(new Set([1, 2, 3]))
  await finder.run(50)
  expect([finder.asks.length, finder.joins]).toEqual([1, []])
  await finder.run(200)
  expect(finder.joins).toEqual([addressOf(2), addressOf(3)]) // not its own address
  await finder.run(180_000)
  expect(finder.asks).toHaveLength(4) // every 60 s, as in Serf
  expect(finder.joins).toHaveLength(2)
  await finder.end()
})

test('a node that is alone sends a query after 1, 2, 4 and 8 s, then every 15 s, and again soon after it has lost all others', async () => {
  const hosts = new Set<number>()
  const finder = node(hosts)
  await finder.run(60_000)
  expect(finder.asks.map(ms => Math.round((ms - (finder.asks[0] ?? 0)) / 1000))).toEqual(
    [0, 1, 3, 7, 15, 30, 45, 60].slice(0, finder.asks.length),
  )
  expect(finder.asks.length).toBeGreaterThanOrEqual(7)
  hosts.add(2)
  await finder.run(16_000)
  expect(finder.joins).toEqual([addressOf(2)])
  finder.others.clear() // the other node restarts with a new address
  hosts.delete(2)
  hosts.add(9)
  await finder.run(6_000)
  expect(finder.joins).toEqual([addressOf(2), addressOf(9)])
  await finder.end()
})

test('an agent that does not answer is logged once, and tried again each time it is found (Serf tries it only once)', async () => {
  let isUp = false
  const finder = node(new Set([2]), () => isUp)
  await finder.run(20_000)
  expect(finder.joins.length).toBeGreaterThan(2)
  const failed = 'an agent that was found by mDNS does not answer; trying again when it is found again'
  expect(finder.lines).toEqual([failed])
  isUp = true
  await finder.run(20_000)
  expect(finder.lines).toEqual([failed, 'joined an agent that was found by mDNS'])
  await finder.end()
})

test('a host that responds with thousands of addresses makes a node try only 64 of them for each query', async () => {
  const finder = node(new Set(), () => false)
  await finder.run(50)
  for (let host = 0; host < 5_000; host++) {
    const away = { ip: `10.1.${host >> 8}.${host & 255}`, port: 7946 }
    finder.discovery.handleResponse(
      encodeResponse(encodeQuery('shop', 0), {
        cluster: 'shop',
        node: 'x',
        address: away,
      }) as Uint8Array,
    )
  }
  await finder.run(800)
  expect(finder.joins).toHaveLength(64)
  await finder.end()
})

test('a node does not read its member list again for each of two thousand members that respond', async () => {
  const finder = node(new Set())
  for (let port = 1; port <= 2_000; port++)
    finder.others.set(`${port}`, { name: `${port}`, ip: '10.0.0.7', port, isAlive: true })
  await finder.run(50)
  const viewsBefore = finder.state.views
  for (let port = 1; port <= 2_000; port++) {
    const at = { ip: '10.0.0.7', port }
    finder.discovery.handleResponse(
      encodeResponse(encodeQuery('shop', 0), { cluster: 'shop', node: 'x', address: at }) as Uint8Array,
    )
  }
  expect(finder.state.views - viewsBefore).toBe(0)
  await finder.run(800)
  expect(finder.joins).toEqual([])
  await finder.end()
})

test('a node without multicast logs this once, keeps trying, and logs when multicast works', async () => {
  const hosts = new Set<number>()
  const deaf = node(hosts)
  Object.assign(deaf.state, { interfaces: 0, errors: ['send ENETUNREACH 224.0.0.251:5353'] })
  await deaf.run(50)
  await deaf.run(10_000)
  expect(
    deaf.lines.filter(line => line.startsWith('cannot look for other agents by mDNS')),
  ).toHaveLength(1)
  deaf.state.interfaces = 1
  hosts.add(2)
  await deaf.run(20_000)
  expect(deaf.lines).toContain('mDNS works now')
  expect(deaf.joins).toEqual([addressOf(2)])
  await deaf.end()
})
