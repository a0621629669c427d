import { expect, test } from 'vitest'
import { silentLog } from '../../base/index.ts'
import type { SerfMember } from '../../serf/index.ts'
import { ServerView } from './servers.ts'

test('a server that its member has withdrawn counts as left as soon as the member has left', () => {
  const view = new ServerView({ plain_pool: 'web', pools: {} }, '10.0.0.9', silentLog)
  const livenessAfter = (status: SerfMember['status'], tags: SerfMember['tags']) => {
    const member = { name: 'web-1', ip: '10.0.0.1', port: 7946, tags, status } as SerfMember
    return view.serversOf([member]).map(({ liveness }) => liveness)
  }
  expect(livenessAfter('alive', { 'pool.web': '3000' })).toEqual(['alive'])
  expect(livenessAfter('alive', {})).toEqual(['withdrawn'])
  expect(livenessAfter('failed', {})).toEqual(['withdrawn'])
  expect(livenessAfter('left', {})).toEqual(['left'])
})
