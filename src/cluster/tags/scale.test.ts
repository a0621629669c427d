import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { HOST_REPLICAS_MAX, REPLICAS_MAX } from '../../base/tools/index.ts'
import { emptyLocalReplicas, UNSCHEDULABLE_REASONS, type LocalReplicas } from './local-replicas.ts'
import type { SerfMember } from '../../gossip/serf/index.ts'
import { computePoolConcurrencies, getLocalReplicas, listUnreadyPools } from './scale.ts'
import { type Entries, recordTags } from '../../../test/simulator/record-tags.ts'

const inCluster = fc.nat(REPLICAS_MAX)
const onHost = fc.nat(HOST_REPLICAS_MAX)

const anyLocalReplicas = fc
  .record<LocalReplicas>({
    min: inCluster,
    max: inCluster,
    desired: inCluster,
    pool: fc.constantFrom(undefined, 'web', 'shop-2'),
    serving: onHost,
    starting: onHost,
    failed: onHost,
    marked: onHost,
    capacity: fc.nat(1),
    unschedulable: fc.constantFrom(undefined, ...UNSCHEDULABLE_REASONS),
    took: fc.nat(2 ** 31 - 1),
    megabytes: fc.nat(1_000),
    concurrency: fc.nat(64),
    stopping: fc.nat(9),
    isDrained: fc.boolean(),
    isOutdated: fc.boolean(),
    isSettling: fc.boolean(),
    isUnstable: fc.boolean(),
    vetoesMove: fc.boolean(),
  })
  .map(local => ({ ...local, max: Math.max(local.min, local.max) }))

test('local replicas are read back from a record unchanged', async () => {
  await fc.assert(
    fc.property(anyLocalReplicas, local => {
      expect(getLocalReplicas({ tags: recordTags({ replicas: { web: local } }) }).get('web')).toEqual(
        local,
      )
    }),
    { examples: [[emptyLocalReplicas()]] },
  )
})

test('local replicas with invalid or out-of-range values are ignored when a record is read', () => {
  for (const local of [{ serving: HOST_REPLICAS_MAX + 1 }, { min: 2, max: 1 }, { pool: 'a b' }])
    expect(getLocalReplicas({ tags: recordTags({ replicas: { web: local } }) }).size).toBe(0)
})

test("a member's concurrency cannot throttle the servers of another member", () => {
  const limitOf = (...all: Entries[]) =>
    computePoolConcurrencies(
      all.map(own => ({ status: 'alive', tags: recordTags(own) }) as SerfMember),
    ).get('web')
  const host = (concurrency: number) => ({
    pools: { web: '' },
    replicas: { web: { concurrency, pool: 'web' } },
  })
  expect(limitOf(host(4), host(1))).toBe(4)
  expect(limitOf({ pools: { web: '' } }, host(1))).toBeUndefined()
  expect(limitOf({ replicas: host(1).replicas })).toBeUndefined()
})

test("a host isn't considered unready for a pool just because none of the pool's replicas are placed on it", () => {
  const unreadyWith = (replicas: Entries['replicas'] = {}) =>
    listUnreadyPools({ tags: recordTags({ pools: { web: '', api: '' }, replicas }) })
  expect(unreadyWith()).toEqual(['web', 'api'])
  expect(unreadyWith({ shop: { pool: 'web' } })).toEqual(['api'])
  expect(unreadyWith({ shop: { pool: 'web', starting: 1 } })).toEqual(['web', 'api'])
})
