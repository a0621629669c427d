import { expect, test } from 'vitest'
import { compareScalers } from './compare.ts'
import { APPLICATIONS } from './site.ts'
import { parseTrace } from './trace.ts'

test("both Muster's and Kubernetes' scaling rules follow a step in the traffic, and fewer requests are late with Muster", () => {
  const trace = { seconds: 600, loadAt: (second: number) => (second < 320 ? 0.5 : 4) }

  const run = { trace, application: APPLICATIONS.workers, startSeconds: 10, seed: 1 }
  const [muster, kubernetes] = compareScalers(run)

  expect(muster?.lateShare).toBeGreaterThan(0)
  expect(muster?.lateShare).toBeLessThan(kubernetes?.lateShare ?? 0)
  expect(kubernetes?.lateShare).toBeLessThan(0.5)
  for (const result of [muster, kubernetes]) expect(result?.meanReplicas).toBeGreaterThan(4)
})

test('a trace is scaled so that its highest row has load 12, and the load is interpolated linearly between rows', () => {
  const trace = parseTrace('second,requests\n0,99\n10,5\n20,10\n', { from: 10, to: 30 })
  expect([trace.seconds, ...[0, 10, 20].map(second => trace.loadAt(second))]).toEqual([20, 6, 9, 12])
})
