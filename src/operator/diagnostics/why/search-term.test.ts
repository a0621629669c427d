import { expect, test } from 'vitest'
import type { SerfMember } from '../../../gossip/serf/index.ts'
import { matchesMember, matchesServer, resolveEventLogServerName } from './search-term.ts'

const SERVER = { pool: 'web', name: 'web-2:3001', ip: '10.0.0.7', port: 3001 }

test('muster why finds a server by its name, its member, its address with or without the port, or its pool', () => {
  for (const name of [undefined, 'web-2:3001', 'web-2', '10.0.0.7:3001', '10.0.0.7', 'web'])
    expect(matchesServer(name, SERVER)).toBe(true)
  for (const name of ['web-22', '10.0.0.70', '10.0.0.7:3000', '3001', ''])
    expect(matchesServer(name, SERVER)).toBe(false)
  expect(matchesServer('[::1]:80', { pool: 'web', name: 'v6', ip: '::1', port: 80 })).toBe(true)
})

test('muster why also finds a server by its name and port, and by pool/name as muster history prints it', () => {
  const server = { pool: 'web', name: 'web-1', ip: '10.0.0.7', port: 3000 }
  for (const name of ['web-1:3000', 'web/web-1', 'web/web-1:3000', 'web/10.0.0.7:3000', 'web/10.0.0.7'])
    expect(matchesServer(name, server)).toBe(true)
  for (const name of ['web-1:3001', 'api/web-1', 'web/web-2', 'web/', '/web-1', 'web/web'])
    expect(matchesServer(name, server)).toBe(false)
  expect(matchesServer('web/web-2:3001', SERVER)).toBe(true)
})

test('muster why finds a member by the same search terms, even if none of its services is ready', () => {
  const member = (tags: Record<string, string>) =>
    ({ name: 'web-1', ip: '10.0.0.7', port: 7946, tags }) as unknown as SerfMember
  for (const name of ['web', 'web-1', 'web-1:3000', 'web/web-1', '10.0.0.7:3000'])
    expect(matchesMember(name, member({ 'pool.web': '3000' }), 'web')).toBe(true)
  expect(matchesMember('web/web-1', member({ role: 'backend' }), 'web')).toBe(true)
  expect(matchesMember('web/web-1', member({ 'pool.web': '' }), 'web')).toBe(true)
  expect(matchesMember('api/web-1', member({ 'pool.web': '3000' }), 'web')).toBe(false)
})

test('muster why looks up records by the name that the event log uses', () => {
  const servers = [{ pool: 'web', name: 'web-1', address: '10.0.0.7:3000' }]
  for (const name of ['web-1', 'web/web-1', 'web-1:3000', 'web/web-1:3000'])
    expect(resolveEventLogServerName(name, servers)).toBe('web-1')
  expect(
    resolveEventLogServerName('web-2:3001', [
      { pool: 'web', name: 'web-2:3001', address: '10.0.0.7:3001' },
    ]),
  ).toBe('web-2:3001')
  expect(resolveEventLogServerName('10.0.0.7:3000', servers)).toBe('10.0.0.7:3000')
})
