import { expect, test } from 'vitest'
import { DisruptionBudget } from './disruption-budget.ts'

const serving = (member: string) => ({ member, isInRotation: true })
const absent = (member: string) => ({ member, isInRotation: false })

test('if the last two servers want to stop at the same time, the second waits until the first is back', () => {
  const budget = new DisruptionBudget()
  expect(budget.requestStop('web', 'web-1', [serving('web-2')], 1, 0)).toBeUndefined()
  // The drain of web-1 is not visible yet.
  expect(budget.requestStop('web', 'web-2', [serving('web-1')], 1, 10)).toBe('web-1')
  expect(budget.requestStop('web', 'web-2', [absent('web-1')], 1, 14_000)).toBe('web-1')
  expect(budget.requestStop('web', 'web-2', [serving('web-1')], 1, 15_000)).toBeUndefined()
})

test('a server whose member has left is expected to return for one minute', () => {
  const budget = new DisruptionBudget()
  budget.requestStop('web', 'web-1', [serving('web-2')], 1, 0)
  expect(budget.requestStop('web', 'web-2', [], 1, 59_000)).toBe('web-1')
  expect(budget.requestStop('web', 'web-2', [], 1, 61_000)).toBeUndefined()
})

test('the only server of a pool may stop, because no other server is expected', () => {
  const budget = new DisruptionBudget()
  expect(budget.requestStop('web', 'web-1', [], 1, 0)).toBeUndefined()
  // The request is repeated, as if the response had been lost.
  expect(budget.requestStop('web', 'web-1', [], 1, 1)).toBeUndefined()
})

test('servers of a large pool may stop together as long as the minimum remains', () => {
  const budget = new DisruptionBudget()
  const members = ['web-1', 'web-2', 'web-3', 'web-4']
  const ask = (member: string) => {
    const others = members.filter(other => other !== member)
    return budget.requestStop('web', member, others.map(serving), 2, 0)
  }
  expect(members.map(ask)).toEqual([undefined, undefined, 'web-1', 'web-1'])
})

test('the old instance of a service waits for the new one on the same host', () => {
  const budget = new DisruptionBudget()
  expect(budget.requestStop('web', 'web-1', [absent('web-1')], 1, 0)).toBe('web-1')
  expect(budget.requestStop('web', 'web-1', [serving('web-1')], 1, 1)).toBeUndefined()
})

test("a server does not wait for another server that stopped while the pool's minimum was zero", () => {
  const budget = new DisruptionBudget()
  budget.requestStop('web', 'a', [], 0, 0)
  expect(budget.requestStop('web', 'b', [], 1, 10_000)).toBeUndefined()
})
