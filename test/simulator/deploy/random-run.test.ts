import { expect, test } from 'vitest'
import { runDeploys } from './random-run.ts'

async function problemsOf(firstSeed: number, runs: number): Promise<string[]> {
  const problems: string[] = []
  for (let seed = firstSeed; seed < firstSeed + runs; seed++)
    problems.push(...(await runDeploys(seed)).map(problem => `seed ${seed}: ${problem}`))
  return problems
}

test('a deploy ends in one version after faults at any step, and the next deploy works', async () => {
  expect(await problemsOf(1, 50)).toEqual([])
})

test('the same holds in 500 more runs', { tags: 'slow' }, async () => {
  expect(await problemsOf(51, 500)).toEqual([])
})
