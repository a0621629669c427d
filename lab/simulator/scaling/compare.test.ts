import { expect, test } from 'vitest'
import { compareScalers } from './compare.ts'
import { APPLICATIONS } from './site.ts'
import { readTrace } from './trace.ts'

test('both rules follow a step in the traffic, and with Muster fewer requests are late', () => {
  const trace = { seconds: 600, loadAt: (second: number) => (second < 320 ? 0.5 : 4) }

  const run = { trace, application: APPLICATIONS.workers, startSeconds: 10, seed: 1 }
  const [muster, kubernetes] = compareScalers(run)

  expect(muster?.lateShare).toBeGreaterThan(0)
  expect(muster?.lateShare).toBeLessThan(kubernetes?.lateShare ?? 0)
  expect(kubernetes?.lateShare).toBeLessThan(0.5)
  for (const result of [muster, kubernetes]) expect(result?.meanReplicas).toBeGreaterThan(4)
})

test('the traces have their full length', () => {
  expect([readTrace('nasa95').seconds, readTrace('azure-code23').seconds]).toEqual([5_400, 3_430])
})
