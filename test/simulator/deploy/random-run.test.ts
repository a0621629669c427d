import { expect, test } from 'vitest'
import { runDeploys } from './random-run.ts'

async function problemsOf(firstSeed: number, runs: number): Promise<string[]> {
  const problems: string[] = []
  for (let seed = firstSeed; seed < firstSeed + runs; seed++)
    problems.push(...(await runDeploys(seed)).map(problem => `seed ${seed}: ${problem}`))
  return problems
}

test('after a fault at any step of a deploy, all hosts run the same version, and the next deploy works', async () => {
  expect(await problemsOf(1, 50)).toEqual([])
})

test('all hosts run the same version after a deploy in 500 more random runs', {
  tags: 'slow',
}, async () => {
  expect(await problemsOf(51, 500)).toEqual([])
})
