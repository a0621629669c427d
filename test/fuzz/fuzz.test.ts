/**
 * A short version of `npm run fuzz`. `npm run test:system` runs the inputs in the corpora as they are,
 * and `npm run test:slow` also mutates them.
 */
// @module-tag system
import { execFile } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { afterAll, expect, test } from 'vitest'
import { seededRandom } from '../../src/base/tools/index.ts'
import { CrewMember } from './crew.ts'
import { fuzz } from './fuzz.ts'
import type { Target } from './target.ts'
import { targets } from './targets.ts'

const crew = [new CrewMember()]
afterAll(() => Promise.all(crew.map(member => member.stop())))

test.for(targets)('$name: every input in the corpus is either accepted or refused', async target => {
  const run = target.start(seededRandom(1))
  expect(target.corpus.length).toBeGreaterThan(1)
  for (const sample of target.corpus)
    expect(await run(sample, sample.bytes, seededRandom(1))).toBeTypeOf('boolean')
})

test.for(targets)(
  '$name: mutated inputs are accepted or refused, without an unexpected error, a hang or runaway memory use',
  { tags: 'slow' },
  async target => {
    const report = await fuzz(target, crew, { cases: target.casesInTest, seed: 9041 })
    expect(report.accepted + report.refused).toBe(target.casesInTest)
    // Some inputs must stay valid enough to reach the inner layers.
    expect(report.accepted).toBeGreaterThan(target.casesInTest / 1000)
    expect(report.refused).toBeGreaterThan(target.casesInTest / 1000)
  },
)

test('a fuzz run that is stopped finishes only the cases in progress', async () => {
  const [target] = targets
  const ending = new AbortController()
  const cases = 10_000_000_000
  const run = fuzz({ ...(target as Target), stateCases: 1 }, crew, {
    cases,
    seed: 1,
    signal: ending.signal,
  })
  setImmediate(() => ending.abort())
  const report = await run
  expect(report.accepted + report.refused).toBeLessThan(cases)
})

test.each([
  [['--help'], 0],
  [['--nonsense'], 2],
  [['--seconds', 'x'], 2],
  [['more'], 2],
])('npm run fuzz -- %s prints its usage and exits with %i', async (argv, code) => {
  const main = fileURLToPath(new URL('main.ts', import.meta.url))
  const { exitCode, said, told } = await new Promise<{ exitCode: unknown; said: string; told: string }>(
    done =>
      execFile(process.execPath, ['--import', 'tsx', main, ...argv], (failure, said, told) =>
        done({ exitCode: failure?.code ?? 0, said, told }),
      ),
  )
  expect({ exitCode, text: code === 0 ? said : told }).toEqual({
    exitCode: code,
    text: expect.stringContaining('usage:'),
  })
  expect(told).not.toContain('    at ')
})
