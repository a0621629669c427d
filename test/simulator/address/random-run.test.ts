import { expect, test } from 'vitest'
import { runAddress } from './random-run.ts'

/**
 * Simulates `length` seeds, starting at `from`, and returns one line per problem. To repeat a run, use
 * `npm run sim -- address --seed N`.
 */
function problemsOf(from: number, length: number, forcesMoves = false): string[] {
  return Array.from({ length }, (_, index) => from + index).flatMap(seed =>
    runAddress({ seed, forcesMoves }).problems.map(problem => `seed ${seed}: ${problem}`),
  )
}

test('after overlapping faults, one healthy load balancer is active, and planned events break no connection', {
  tags: 'slow',
}, () => {
  expect([...problemsOf(1, 5), ...problemsOf(112, 1)]).toEqual([])
})

test("if moves don't wait for the previous move to finish, the checks detect an early move and broken connections", () => {
  const problems = problemsOf(1, 1, true)
  expect(problems).toContainEqual(expect.stringContaining('still had connections'))
  expect(problems).toContainEqual(expect.stringContaining('planned events broke'))
})
