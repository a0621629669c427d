import { expect, test } from 'vitest'
import { regressions } from './ratios.ts'

test('the benchmark check tolerates noise, but reports a clear regression', () => {
  const recorded = { GET: 1, POST: 1, memory: 1 }
  expect(regressions({ GET: 1.2, POST: 0.5, memory: 1.1 }, recorded)).toEqual([])
  expect(regressions({ GET: 1.2, POST: 1.5, memory: 1.2 }, recorded)).toEqual([
    '"POST" is 1.5, and was 1',
    '"memory" is 1.2, and was 1',
  ])
})

test.each([{}, { GET: Number.NaN }, { PUT: 1 }])(
  'the benchmark check fails if it cannot compare %o with the recorded results',
  measured => {
    expect(regressions(measured, { GET: 1 })).toHaveLength(1)
  },
)
