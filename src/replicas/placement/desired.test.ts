import { expect, test } from 'vitest'
import { emptyLocalReplicas, type LocalReplicas } from '../../cluster/tags/local-replicas.ts'
import { computeDesiredReplicas } from './index.ts'

const host = (fields: Partial<LocalReplicas> = {}) =>
  emptyLocalReplicas({ min: 3, max: 12, pool: 'web', ...fields })

function desiredOf(locals: LocalReplicas[], wanted: number[], override?: number): number {
  const balancers = wanted.map(desired => ({ wanted: new Map([['web', desired]]) }))
  return computeDesiredReplicas({ override, locals, balancers })
}

test('the highest replica count among the load balancers wins, within the limits', () => {
  expect([[4, 7], [0], [99]].map(wanted => desiredOf([host({ desired: 9 })], wanted))).toEqual([
    7, 3, 12,
  ])
})

test('a replica count set by an operator overrides both the limits and the traffic', () => {
  expect([0, 20].map(override => desiredOf([host()], [7], override))).toEqual([0, 20])
})

test('if hosts have different limits, the highest min and the highest max apply', () => {
  const locals = [host({ min: 5, max: 6 }), host({ min: 1, max: 20 })]

  expect([desiredOf(locals, [0]), desiredOf(locals, [99])]).toEqual([5, 20])
})

test('without a load balancer the last replica count is kept, and a rebooted host does not bring back an old count', () => {
  const rebooted = host({ desired: 12, isSettling: true })

  expect(desiredOf([host({ desired: 5 }), rebooted], [])).toBe(5)
})

test('after all hosts lose power, a host that has no replica count yet does not erase the saved one', () => {
  expect(desiredOf([host(), host({ desired: 8, isSettling: true })], [])).toBe(8)
})
