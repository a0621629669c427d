import { expect, test } from 'vitest'
import { emptyLocalReplicas, type LocalReplicas } from '../../cluster/tags/local-replicas.ts'
import { desiredReplicas } from './index.ts'

const host = (fields: Partial<LocalReplicas> = {}) =>
  emptyLocalReplicas({ min: 3, max: 12, pool: 'web', ...fields })

function desiredOf(locals: LocalReplicas[], wanted: number[], override?: number): number {
  const balancers = wanted.map(desired => ({ wanted: new Map([['web', desired]]) }))
  return desiredReplicas({ override, locals, balancers })
}

test('the balancer that wants most decides, within the limits', () => {
  expect([[4, 7], [0], [99]].map(wanted => desiredOf([host({ desired: 9 })], wanted))).toEqual([
    7, 3, 12,
  ])
})

test("an operator's number beats the limits and the traffic", () => {
  expect([0, 20].map(override => desiredOf([host()], [7], override))).toEqual([0, 20])
})

test('of hosts with different limits, the highest min and the highest max count', () => {
  const locals = [host({ min: 5, max: 6 }), host({ min: 1, max: 20 })]

  expect([desiredOf(locals, [0]), desiredOf(locals, [99])]).toEqual([5, 20])
})

test('without a balancer the last number stays, and a rebooted host does not bring back an old one', () => {
  const rebooted = host({ desired: 12, isSettling: true })

  expect(desiredOf([host({ desired: 5 }), rebooted], [])).toBe(5)
})

test('after a power loss everywhere, a host that knows no number yet does not erase the saved one', () => {
  expect(desiredOf([host(), host({ desired: 8, isSettling: true })], [])).toBe(8)
})
