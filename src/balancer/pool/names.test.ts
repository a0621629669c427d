import { expect, test } from 'vitest'
import { matchesName, resolveServer } from './names.ts'

const ALONE = { pool: 'web', name: 'web-2', ip: '10.0.0.2', port: 3000 }
const FIRST = { pool: 'web', name: 'web-3:3000', ip: '10.0.0.3', port: 3000 }
const SECOND = { ...FIRST, name: 'web-3:3001', port: 3001 }
const SERVERS = [ALONE, FIRST, SECOND]

test('a server is found by its name, its member or its address, with or without port and pool', () => {
  for (const typed of [
    'web-2',
    'web-2:3000',
    '10.0.0.2',
    '10.0.0.2:3000',
    'web/web-2',
    'web/web-2:3000',
    'web/10.0.0.2',
  ])
    expect(matchesName(typed, ALONE)).toBe(true)
  for (const typed of ['web-3', 'web-3:3001', '10.0.0.3']) expect(matchesName(typed, SECOND)).toBe(true)
  for (const typed of [
    'web',
    'web-22',
    'web-2:3001',
    '10.0.0.20',
    'api/web-2',
    'web/',
    '/web-2',
    '3000',
    '',
  ])
    expect(matchesName(typed, ALONE)).toBe(false)
  expect(matchesName('[fd00::7]:80', { pool: 'web', name: 'v6', ip: 'fd00::7', port: 80 })).toBe(true)
})

test('a server name that the user typed is converted to a form that agents of every version understand', () => {
  const named = (typed: string) => {
    const { server, pool } = resolveServer(typed, SERVERS)
    return pool === undefined ? server : `${pool} ${server}`
  }
  for (const typed of ['web-2', 'web-2:3000', '10.0.0.2']) expect(named(typed)).toBe('web-2')
  expect([named('web/web-2'), named('web/web-2:3000')]).toEqual(['web-2', 'web-2'])
  expect([named('web-3'), named('10.0.0.3'), named('web-3:3001')]).toEqual([
    'web-3',
    'web-3',
    'web-3:3001',
  ])
  expect(named('10.0.0.3:3001')).toBe('10.0.0.3:3001')
  expect(named('api/web-2')).toBe('api web-2')
  expect(named('nobody')).toBe('nobody')
})

test('`member:port` becomes an address if the member has another port in another pool', () => {
  const api = { ...ALONE, pool: 'api', port: 4000 }
  expect(resolveServer('web-2:4000', [ALONE, api])).toEqual({ server: '10.0.0.2:4000' })
  for (const typed of ['api/web-2', 'api/web-2:4000'])
    expect(resolveServer(typed, [ALONE, api])).toEqual({ server: 'web-2', pool: 'api' })
})

test("an IP address that several members share is not turned into a member's name", () => {
  const beside = { ...ALONE, name: 'web-9', port: 3009 }
  expect(resolveServer('10.0.0.2', [ALONE, beside])).toEqual({ server: '10.0.0.2' })
})
