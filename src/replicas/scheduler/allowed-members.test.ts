import { expect, test } from 'vitest'
import type { StateEntry } from '../../cluster/state/entry.ts'
import { Table } from '../../cluster/state/table.ts'
import { getLocalReplicas } from '../../cluster/tags/index.ts'
import type { SerfMember } from '../../gossip/serf/index.ts'
import { AllowedMembers } from './allowed-members.ts'
import { recordTags } from '../../../test/simulator/record-tags.ts'

const SHOP = { shop: { allow_servers: ['10.0.1.0/24'] }, blog: { allow_servers: ['10.0.2.1'] } }

/** Creates a cluster whose members share one state. `on` returns the view of a single member. */
function clusterWith(liarPool: string | undefined) {
  const web = (pool: string | undefined) => recordTags({ replicas: { web: { min: 2, max: 2, pool } } })
  const members = [
    { name: 'lb-1', ip: '10.0.0.1', tags: { role: 'balancer' } },
    { name: 'lb-2', ip: '10.0.0.2', tags: { role: 'balancer' } },
    { name: 'shop-1', ip: '10.0.1.1', tags: web('shop') },
    { name: 'shop-2', ip: '10.0.1.2', tags: web('shop') },
    { name: 'liar', ip: '10.0.2.1', tags: web(liarPool) },
  ].map(member => ({ ...member, status: 'alive' }))
  let entries: StateEntry[] = []
  const store = {
    entries: () => entries,
    async write(key: string, value: string | undefined) {
      entries = [...entries.filter(entry => entry.key !== key), { key, value, stamp: 1, writer: '' }]
    },
    onChange: () => () => undefined,
  }
  const on = (self: string) => {
    const all = members as unknown as SerfMember[]
    const local = () => all.find(({ name }) => name === self) as SerfMember
    return new AllowedMembers({
      serf: { members: () => all, local, onChange: store.onChange },
      state: { table: (prefix, schema) => new Table(store, prefix, schema) },
    })
  }
  const countedOn = (self: string) =>
    on(self)
      .members()
      .flatMap(member => (getLocalReplicas(member).has('web') ? member.name : []))
  return { members, on, countedOn }
}

test.each(['shop', 'blog', 'other', undefined])(
  "a refused member does not count as one of a service's hosts if it claims the pool %s",
  async pool => {
    const { on, countedOn } = clusterWith(pool)
    await on('lb-1').announce(SHOP)
    expect(countedOn('shop-1')).toEqual(['shop-1', 'shop-2'])
    // The load balancer counts the member if it claims `blog`, which allows its address, but only for
    // that pool.
    expect(countedOn('lb-1')).toEqual(['shop-1', 'shop-2', ...(pool === 'blog' ? ['liar'] : [])])
  },
)

test('a member must be allowed by every live load balancer, and a removed allow_servers list no longer applies', async () => {
  const { members, on, countedOn } = clusterWith('shop')
  await on('lb-1').announce(SHOP)
  await on('lb-2').announce({ shop: { allow_servers: ['10.0.1.1', '10.0.2.1'] } })
  expect(countedOn('shop-1')).toEqual(['shop-1'])

  Object.assign(members[1] ?? {}, { status: 'failed' })
  expect(countedOn('shop-1')).toEqual(['shop-1', 'shop-2'])

  await on('lb-1').announce({ shop: { allow_servers: null } })
  expect(countedOn('shop-1')).toEqual(['shop-1', 'shop-2', 'liar'])
})
