import { expect, test } from 'vitest'
import { drainAppliesTo } from './drain-records.ts'

test('a drain applies to all servers of a member, to one server, or to an address', () => {
  const replica = { pool: 'web', name: 'web-2:3001', ip: '10.0.0.7', port: 3001 }
  expect(
    ['web-2', 'web-2:3001', '10.0.0.7:3001'].map(server => drainAppliesTo({ server }, replica)),
  ).toEqual([true, true, true])
  expect(['web', 'web-2:3000', '10.0.0.7'].map(server => drainAppliesTo({ server }, replica))).toEqual([
    false,
    false,
    false,
  ])
  expect(drainAppliesTo({ server: 'web-2', pool: 'api' }, replica)).toBe(false)
  expect(drainAppliesTo({ server: '[fd00::7]:80' }, { ...replica, ip: 'fd00::7', port: 80 })).toBe(true)
})
