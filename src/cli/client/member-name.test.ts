import { expect, test } from 'vitest'
import { expandHostName } from './member-name.ts'

const MEMBERS = Object.entries({
  s1: 'alive',
  's1-3fad': 'alive',
  's2-e8ec': 'alive',
  's3-0a1b': 'left',
  's3-cb32': 'alive',
  's4-77aa': 'left',
  's5-bbbb': 'alive',
  's5-aaaa': 'failed',
  'web-d4a4': 'alive',
  'db-primary': 'alive',
}).map(([name, status]) => ({ name, status }))

test.each([
  ['s2', 's2-e8ec', 'one member has this host name'],
  ['s2:3000', 's2-e8ec:3000', 'a server can have a port'],
  ['web/s2', 'web/s2-e8ec', 'a server can have a pool'],
  ['s3', 's3-cb32', 'the container that it replaced has left'],
  ['s4', 's4-77aa', 'no other container replaced the one that left'],
  ['s1', 's1', 'a member has exactly this name'],
  ['web', 'web', 'a pool has exactly this name'],
  ['db', 'db', 'only the ID of a container may follow the host name'],
  ['s', 's', 'a part of a host name is not enough'],
  ['[fd00::7]:80', '[fd00::7]:80', 'it is an address'],
])('%s means %s, because %s', (typed, expected) => {
  expect(expandHostName(typed, MEMBERS, ['web'])).toBe(expected)
})

test('a hostname that several members share is refused, and the error lists those members', () => {
  expect(() => expandHostName('s5', MEMBERS)).toThrow(
    'several members have the host name "s5": s5-aaaa (failed) and s5-bbbb (alive)',
  )
})
