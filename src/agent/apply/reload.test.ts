import { expect, test } from 'vitest'
import { mergeReloadedTags, withCurrentRole } from './reload.ts'

test('a reload changes only the tags that differ in the configuration, and keeps tags that were set at run time', () => {
  const own = { role: 'web', said: 'over rpc', rack: 'changed over rpc', old: '1' }
  const before = { role: 'web', rack: 'a', old: '1' }
  const next = { role: 'cache', rack: 'a', fresh: '2' }
  expect(mergeReloadedTags(own, before, next)).toEqual({
    role: 'cache',
    said: 'over rpc',
    rack: 'changed over rpc',
    fresh: '2',
  })
})

test('the role tag changes only when the load balancer itself is added or removed', () => {
  expect(withCurrentRole({ rack: 'b' }, { role: 'balancer', rack: 'a' })).toEqual({
    role: 'balancer',
    rack: 'b',
  })
  expect(withCurrentRole({ rack: 'b', role: 'balancer' }, { rack: 'a' })).toEqual({ rack: 'b' })
})
