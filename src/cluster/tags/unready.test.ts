import { expect, test } from 'vitest'
import { unreadyPoolsIn } from './scale.ts'

test('a host that shares the replicas of a pool is not unready because it runs none', () => {
  const empty = { 'pool.web': '', 'pool.api': '' }
  expect(unreadyPoolsIn(empty)).toEqual(['web', 'api'])
  expect(unreadyPoolsIn({ ...empty, 'scale.shop': 'a1b3n1f3@web' })).toEqual(['api'])
  expect(unreadyPoolsIn({ ...empty, 'scale.shop': 'a1b3n1s1f2@web' })).toEqual(['web', 'api'])
})
