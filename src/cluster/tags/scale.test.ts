import fc from 'fast-check'
import { expect, test } from 'vitest'
import { HOST_REPLICAS_MAX, REPLICAS_MAX } from '../../base/tools/index.ts'
import { emptyLocalReplicas, UNSCHEDULABLE_REASONS, type LocalReplicas } from './local-replicas.ts'
import type { SerfMember } from '../../gossip/serf/index.ts'
import { concurrenciesIn, localReplicasIn, localReplicasTags } from './scale.ts'
import { poolTag } from './tags.ts'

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

test('local replicas are read from their tag as they were written', () => {
  fc.assert(
    fc.property(anyLocalReplicas, local => {
      expect(localReplicasIn(localReplicasTags('web', local)).get('web')).toEqual(local)
    }),
    { examples: [[emptyLocalReplicas()]] },
  )
})

test('a host at rest has a short tag', () => {
  const local = emptyLocalReplicas({
    min: 3,
    max: 12,
    desired: 5,
    serving: 2,
    capacity: 1,
    pool: 'web',
  })

  expect(localReplicasTags('web', local)).toEqual({ 'scale.web': 'a3b12n5r2f1@' })
})

test('a forged tag is left out, or gives local replicas within the limits', () => {
  const field = fc.tuple(
    fc.constantFrom(...'abnrscmfxzEOSUV-@'.split('')),
    fc.oneof(fc.nat(9), fc.nat(300), fc.maxSafeNat()),
  )
  let valid = 0

  fc.assert(
    fc.property(fc.array(field, { maxLength: 4 }), fields => {
      const local = localReplicasIn({ 'scale.web': fields.flat().join('') }).get('web')
      if (local === undefined) return
      valid++
      expect(Math.max(local.serving, local.starting, local.failed, local.marked)).toBeLessThanOrEqual(
        HOST_REPLICAS_MAX,
      )
      expect(Math.max(local.min, local.max, local.desired)).toBeLessThanOrEqual(REPLICAS_MAX)
    }),
    { numRuns: 1_000 },
  )
  expect(valid).toBeGreaterThan(0)
})

test("a member's concurrency cannot throttle the servers of another member", () => {
  const limitOf = (...all: Record<string, string>[]) =>
    concurrenciesIn(all.map(tags => ({ status: 'alive', tags }) as SerfMember)).get('web')
  const host = (concurrency: number) => ({ [poolTag('web')]: '', 'scale.web': `k${concurrency}@` })
  expect(limitOf(host(4), host(1))).toBe(4)
  expect(limitOf({ [poolTag('web')]: '' }, host(1))).toBeUndefined()
  expect(limitOf({ 'scale.other': 'k1@web' })).toBeUndefined()
})
