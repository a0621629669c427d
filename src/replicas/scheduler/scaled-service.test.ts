import { expect, test } from 'vitest'
import { emptyLocalReplicas, type LocalReplicas } from '../../cluster/tags/local-replicas.ts'
import { isAwaitingReplacementReplicas } from './scaled-service.ts'

test('a leaving host waits for a host whose starts failed earlier, but not for one whose starts are failing now', () => {
  const own = emptyLocalReplicas({ desired: 2, serving: 2, isDrained: true })
  const waitsFor = (other: Partial<LocalReplicas>) =>
    isAwaitingReplacementReplicas(own, [emptyLocalReplicas(other)])

  expect(waitsFor({ unschedulable: 'starts-fail' })).toBe(true)
  expect(waitsFor({ unschedulable: 'starts-fail', failed: 2 })).toBe(false)
  expect(waitsFor({ unschedulable: 'full' })).toBe(false)
})
