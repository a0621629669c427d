import fc from 'fast-check'
import { expect, test } from 'vitest'
import { HOST_REPLICAS_MAX, REPLICAS_MAX } from '../../base/tools/index.ts'
import { emptyShare, OBSTACLES, type Share } from './share.ts'
import type { SerfMember } from '../../gossip/serf/index.ts'
import { concurrenciesIn, sharesIn, shareTags } from './scale.ts'
import { poolTag } from './tags.ts'

const inRing = fc.nat(REPLICAS_MAX)
const onHost = fc.nat(HOST_REPLICAS_MAX)

const anyShare = fc
  .record<Share>({
    min: inRing,
    max: inRing,
    number: inRing,
    pool: fc.constantFrom(undefined, 'web', 'shop-2'),
    serving: onHost,
    starting: onHost,
    failed: onHost,
    marked: onHost,
    room: fc.nat(1),
    obstacle: fc.constantFrom(undefined, ...OBSTACLES),
    took: fc.nat(2 ** 31 - 1),
    megabytes: fc.nat(1_000),
    concurrency: fc.nat(64),
    stopping: fc.nat(9),
    isEmptied: fc.boolean(),
    isOutdated: fc.boolean(),
    isSettling: fc.boolean(),
    isUnstable: fc.boolean(),
    vetoesMove: fc.boolean(),
  })
  .map(share => ({ ...share, max: Math.max(share.min, share.max) }))

test('every share is read from its tag as it was written', () => {
  fc.assert(
    fc.property(anyShare, share => {
      expect(sharesIn(shareTags('web', share)).get('web')).toEqual(share)
    }),
    { examples: [[emptyShare()]] },
  )
})

test('a host at rest has a short tag', () => {
  const share = emptyShare({ min: 3, max: 12, number: 5, serving: 2, room: 1, pool: 'web' })

  expect(shareTags('web', share)).toEqual({ 'scale.web': 'a3b12n5r2f1@' })
})

test('a forged tag is left out, or gives a share within the limits', () => {
  const field = fc.tuple(
    fc.constantFrom(...'abnrscmfxzEOSUV-@'.split('')),
    fc.oneof(fc.nat(9), fc.nat(300), fc.maxSafeNat()),
  )
  let valid = 0

  fc.assert(
    fc.property(fc.array(field, { maxLength: 4 }), fields => {
      const share = sharesIn({ 'scale.web': fields.flat().join('') }).get('web')
      if (share === undefined) return
      valid++
      expect(Math.max(share.serving, share.starting, share.failed, share.marked)).toBeLessThanOrEqual(
        HOST_REPLICAS_MAX,
      )
      expect(Math.max(share.min, share.max, share.number)).toBeLessThanOrEqual(REPLICAS_MAX)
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
