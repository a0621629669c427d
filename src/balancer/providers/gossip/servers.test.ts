import { expect, test } from 'vitest'
import { silentLog } from '../../../base/tools/index.ts'
import type { SerfMember } from '../../../gossip/serf/index.ts'
import { ServerView } from './servers.ts'
import { recordTags, recordWith } from '../../../../test/simulator/record-tags.ts'

test('a withdrawn server counts as left as soon as its member leaves', () => {
  const view = new ServerView({ plain_pool: 'web', pools: {} }, '10.0.0.9', silentLog)
  const livenessAfter = (status: SerfMember['status'], tags: SerfMember['tags']) => {
    const member = { name: 'web-1', ip: '10.0.0.1', port: 7946, tags, status } as SerfMember
    return view.listServers([member], () => 0).map(({ liveness }) => liveness)
  }
  expect(livenessAfter('alive', { 'pool.web': '3000' })).toEqual(['alive'])
  expect(livenessAfter('alive', {})).toEqual(['withdrawn'])
  expect(livenessAfter('failed', {})).toEqual(['withdrawn'])
  expect(livenessAfter('left', {})).toEqual(['left'])
})

test('the servers of a host that missed a deploy are outdated even before the host knows about the deploy', () => {
  const view = new ServerView({ plain_pool: 'web', pools: {} }, '10.0.0.9', silentLog)
  const outdatedOf = (complete: number, ...locals: object[]) => {
    const members = locals.map((local, index) => {
      const tags = recordTags({ pools: { web: '3000' }, replicas: { web: { pool: 'web', ...local } } })
      return { name: `web-${index + 1}`, ip: `10.0.0.${index + 1}`, tags, status: 'alive' }
    })
    const servers = view.listServers(members as unknown as SerfMember[], () => complete)
    return servers.filter(({ isOutdated }) => isOutdated).map(({ host }) => host)
  }
  expect(outdatedOf(900, { took: 950 }, { took: 900 })).toEqual([]) // A deploy is in progress.
  expect(outdatedOf(950, { took: 950 }, {})).toEqual([]) // A new agent is starting on web-2.
  expect(outdatedOf(950, { took: 950 }, { took: 900 })).toEqual(['web-2'])
  expect(outdatedOf(950, { took: 950 }, {})).toEqual(['web-2'])
  // web-2 learned about the deploy before the load balancer did.
  expect(outdatedOf(900, { took: 950 }, { took: 900, isOutdated: true })).toEqual(['web-2'])
  // One host's record can't make another host outdated.
  expect(outdatedOf(950, { took: 4000000000 }, { took: 950 })).toEqual([])
})

test("fake members at one address get a limited number of servers, and don't crowd out a host that joins later", () => {
  const view = new ServerView({ plain_pool: 'web', pools: {} }, '10.0.0.9', silentLog)
  const memberAt = (ip: string, name: string, ports: string) =>
    ({ name, ip, tags: { 'pool.web': ports }, status: 'alive' }) as unknown as SerfMember
  const invented = Array.from({ length: 100 }, (_, n) => memberAt('10.0.0.6', `x${n}`, '1-512'))
  const servers = view.listServers([...invented, memberAt('10.0.0.1', 'web-1', '3000')], () => 0)
  expect(servers).toHaveLength(513)
  expect(servers.at(-1)?.name).toBe('web-1')
})

test('the withdrawn servers of fake members count toward the limit', () => {
  const view = new ServerView({ plain_pool: 'web', pools: {} }, '10.0.0.9', silentLog)
  const members: SerfMember[] = []
  for (let n = 0; n < 100; n++) {
    const member = { name: `x${n}`, ip: '10.0.0.6', tags: { 'pool.web': '1-512' }, status: 'alive' }
    // Each new member displaces the servers of an earlier member.
    members.unshift(member as unknown as SerfMember)
    view.listServers(members, () => 0)
  }
  expect(view.listServers(members, () => 0).length).toBeLessThan(2_000)
})

test("when a host missed an application's deploy, only that application's servers on it are outdated", () => {
  const view = new ServerView({ plain_pool: 'web', pools: {} }, '10.0.0.9', silentLog)
  const tags = recordTags({
    pools: { shop_web: '3000', blog_web: '3001' },
    deploys: { shop: { complete: 7 }, blog: { complete: 8 } },
  })
  const member = { name: 'web-1', ip: '10.0.0.1', tags, status: 'alive' } as unknown as SerfMember
  const outdated = view.listServers([member], () => 8).filter(({ isOutdated }) => isOutdated)
  expect(outdated.map(({ pool }) => pool)).toEqual(['shop_web'])
})

test("a failed member's servers only return once its complete record has arrived", () => {
  const view = new ServerView({ plain_pool: 'web', pools: {} }, '10.0.0.9', silentLog)
  const { record } = recordWith({ pools: { web: '3000' } }).copy
  const livenessWith = (status: string, isStale: boolean) => {
    const member = { name: 'a', ip: '10.0.0.1', tags: {}, status, record: { ...record, isStale } }
    return view.listServers([member as unknown as SerfMember], () => 0)[0]?.liveness
  }
  expect(livenessWith('alive', true)).toBe('alive')
  expect(livenessWith('failed', false)).toBe('failed')
  expect(livenessWith('alive', true)).toBe('failed')
  expect(livenessWith('alive', false)).toBe('alive')
})
