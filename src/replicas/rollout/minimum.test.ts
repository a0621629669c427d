import { setImmediate } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { VirtualClock } from '../../../test/support/index.ts'
import type { ScaleReport } from '../../cluster/api/index.ts'
import { waitForMinimumReplicas } from './minimum.ts'

const WEB = {
  name: 'shop_web',
  min: 3,
  max: 3,
  desired: 3,
  serving: 1,
  starting: 0,
  isSetByHand: false,
}

test.for<[string, (seconds: number) => Partial<ScaleReport>, boolean]>([
  ['no host starts the missing replicas', () => ({}), true],
  ['replicas start forever', () => ({ starting: 2 }), true],
  ['the hosts still announce the old minimum', () => ({ min: 1, desired: 1 }), true],
  [
    'replicas need a minute to start',
    seconds => (seconds < 60 ? { starting: 2 } : { serving: 3 }),
    false,
  ],
  ['the old replicas free their memory late', seconds => (seconds < 10 ? {} : { serving: 3 }), false],
  ['only the traffic needs more replicas', () => ({ serving: 3, desired: 9 }), false],
  ['muster scale has set a lower number', () => ({ isSetByHand: true, desired: 1 }), false],
])('if %s, the deploy knows whether it ends below scale.min (S80)', async ([, reportAt, isShort]) => {
  const clock = new VirtualClock()
  const startMs = clock.nowMs()
  const read = async () => [
    { ...WEB, sentence: '', hosts: [], ...reportAt((clock.nowMs() - startMs) / 1_000) },
  ]
  let found: unknown[] | undefined
  const { signal } = new AbortController()
  void waitForMinimumReplicas(read, { shop_web: 3 }, { clock, signal }).then(all => (found = all))
  for (await setImmediate(); found === undefined; await setImmediate()) clock.step(3_600_000)
  expect(found).toHaveLength(Number(isShort))
})
