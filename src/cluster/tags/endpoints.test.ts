import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import {
  ENDPOINTS_PER_MEMBER_MAX,
  formatPoolTag,
  isHostLocalAddress,
  isAllowedServerAddress,
  readEndpoints,
} from './endpoints.ts'
import { poolTag } from './tags.ts'

const read = (tags: Record<string, string>) => readEndpoints({ tags }, 'web')

test('a member with only the tag role=backend has one endpoint, with the default pool and port', () => {
  expect(read({ role: 'backend' }).endpoints).toEqual([
    { pool: 'web', port: 3000, weight: undefined, state: 'plain' },
  ])
})

test('plain tags can set the port, pool and weight', () => {
  const { endpoints } = read({ role: 'backend', port: '8080', pool: 'api', weight: '7' })
  expect(endpoints).toEqual([{ pool: 'api', port: 8080, weight: 7, state: 'plain' }])
})

test('a member with a `pool.` tag has no plain endpoint, even with role=backend', () => {
  expect(read({ role: 'backend', 'pool.web': '' }).endpoints).toEqual([])
  expect(read({ role: 'backend', 'pool.web': '3000' }).endpoints.map(e => e.state)).toEqual(['ready'])
})

test("a pool's tag can list several endpoints with weights and drains", () => {
  expect(read({ 'pool.web': '3000*5+3001!' }).endpoints).toEqual([
    { pool: 'web', port: 3000, weight: 5, state: 'ready' },
    { pool: 'web', port: 3001, weight: undefined, state: 'draining' },
  ])
})

test('invalid endpoints are refused with an error message, and the valid ones are used', () => {
  const reading = read({
    'pool.web': '3000+80 backup+70000+3001*999',
    'pool.x\n server evil 1.2.3.4:80': '80',
  })
  expect(reading.endpoints.map(e => e.port)).toEqual([3000])
  expect(reading.refused).toHaveLength(4)
})

test('a member without role=backend and pool tags has no endpoints', () => {
  expect(read({ role: 'balancer', port: '80' })).toEqual({ endpoints: [], refused: [] })
})

test('up to 32 endpoints are listed one by one, and more as ranges', () => {
  const ready = (count: number) =>
    Array.from({ length: count }, (_, i) => ({
      port: 3000 + i,
      weight: undefined,
      state: 'ready' as const,
    }))
  expect(formatPoolTag(ready(32))).toBe(
    ready(32)
      .map(({ port }) => port)
      .join('+'),
  )
  const draining = ready(200).map(endpoint =>
    endpoint.port === 3100 ? { ...endpoint, weight: 5, state: 'draining' as const } : endpoint,
  )
  expect(formatPoolTag(draining)).toBe('3000-3099+3100*5!+3101-3199')
})

test('a load balancer reads the same endpoints that a node announces', async () => {
  const endpoint = fc.record({
    port: fc.oneof(fc.integer({ min: 1, max: 65535 }), fc.integer({ min: 65400, max: 65535 })),
    weight: fc.constantFrom(undefined, 0, 256),
    state: fc.constantFrom('ready' as const, 'draining' as const),
  })
  const endpoints = fc.uniqueArray(endpoint, { selector: e => e.port, maxLength: 200, size: 'max' })
  await fc.assert(
    fc.property(endpoints, announced => {
      const { endpoints, refused } = read({ [poolTag('web')]: formatPoolTag(announced) })
      expect(refused).toEqual([])
      expect(endpoints).toEqual(
        announced.toSorted((a, b) => a.port - b.port).map(e => ({ pool: 'web', ...e })),
      )
    }),
  )
})

test('a member never has more than 512 endpoints or any duplicates, whatever its tags say', async () => {
  const port = fc.integer({ min: 0, max: 70_000 })
  const range = fc.tuple(port, port).map(([first, last]) => `${first}-${last}`)
  const text = fc.oneof(range, port.map(String), fc.string(), fc.constantFrom('1-65535', '1-400*0!'))
  const value = fc.array(text, { maxLength: 20 }).map(texts => texts.join('+'))
  await fc.assert(
    fc.property(value, value, (web, api) => {
      const { endpoints } = read({ 'pool.web': web, 'pool.api': api })
      expect(endpoints.length).toBeLessThanOrEqual(ENDPOINTS_PER_MEMBER_MAX)
      expect(new Set(endpoints.map(e => `${e.pool} ${e.port}`)).size).toBe(endpoints.length)
      expect(endpoints.every(e => e.port >= 1 && e.port <= 65535)).toBe(true)
    }),
  )
  const { endpoints, refused } = read({ 'pool.web': '1-65535', 'pool.x': '80' })
  expect(endpoints.map(e => e.port)).toEqual(Array.from({ length: 512 }, (_, i) => i + 1))
  expect(refused).toEqual(['pool web: the member has more than 512 endpoints'])
})

test('reading random tags never throws', async () => {
  await fc.assert(
    fc.property(
      fc.dictionary(fc.string(), fc.string()),
      tags => void read({ ...tags, role: 'backend' }),
    ),
  )
})

test('loopback and link-local addresses are recognized', () => {
  for (const ip of ['127.0.0.1', '127.9.9.9', '::1', 'fe80::1', '169.254.0.1', '0.0.0.0'])
    expect(isHostLocalAddress(ip)).toBe(true)
  for (const ip of ['10.0.0.1', '192.168.1.1', '2001:db8::1', 'fd00::1'])
    expect(isHostLocalAddress(ip)).toBe(false)
})

test("a cloud's metadata address is never accepted as a server, even by a load balancer with a link-local address", () => {
  for (const ip of ['169.254.169.254', 'fd00:ec2::254', '100.100.100.200', '::ffff:100.100.100.200'])
    expect(isAllowedServerAddress(ip, '169.254.0.1')).toBe(false)
  expect(isAllowedServerAddress('169.254.0.2', '169.254.0.1')).toBe(true)
})

test('a range that overlaps earlier ports keeps its other ports', () => {
  const { endpoints, refused } = read({ 'pool.web': '5!+2-3!+1-6' })
  expect(endpoints.filter(({ state }) => state === 'ready').map(({ port }) => port)).toEqual([1, 4, 6])
  expect(refused).toEqual(['pool web: 1-6 includes a port that is already listed'])
})
