import { expect, test } from 'vitest'
import { runPlacement } from './random-run.ts'

/**
 * Simulates each seed, and returns one line per problem. To repeat a run, use
 * `npm run sim -- placement --seed N`.
 */
function problemsOf(seeds: readonly number[], trustsGossip = false): string[] {
  return seeds.flatMap(seed => {
    const { failure, violations } = runPlacement({ seed, trustsGossip })
    return [failure ?? [], violations].flat().map(problem => `seed ${seed}: ${problem}`)
  })
}

test('after overlapping faults, exactly the desired number of replicas run, and no planned event leaves too few', () => {
  expect(problemsOf([4, 5, 8, 9, 12, 224])).toEqual([])
})

test('if hosts trust gossip instead of asking each other before a drain, the check detects a missing replica', {
  tags: 'slow',
}, () => {
  // Each of these seeds shows the problem. There are several, because a change in timing can happen to
  // fix any one of them.
  expect(problemsOf([3, 8, 38, 41, 64], true)).toContainEqual(expect.stringContaining('a drain on'))
})

test('a seed gives the same run each time', () => {
  const linesOf = () => {
    const lines: string[] = []
    runPlacement({ seed: 6, trustsGossip: false }, line => lines.push(line))
    return lines
  }

  expect(linesOf()).toEqual(linesOf())
})

test('20 more random runs on 2 to 50 hosts have no problems', { tags: 'slow' }, () => {
  expect(problemsOf(Array.from({ length: 20 }, (_, index) => 13 + index))).toEqual([])
})
