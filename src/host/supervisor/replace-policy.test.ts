import { expect, test } from 'vitest'
import { ReplaceBackoff } from './replace-policy.ts'

test('the delay between replacements doubles from 30 s up to 30 min, and is reset after a long healthy period', () => {
  const backoff = new ReplaceBackoff()
  const seconds = Array.from({ length: 6_000 }, (_, second) => second)
  const taken = seconds.filter(second => backoff.tryAllowReplacement('web', second * 1_000))
  expect(taken).toEqual([0, 30, 90, 210, 450, 930, 1_890, 3_690, 5_490])
  expect(backoff.tryAllowReplacement('web.2', 6_000_000)).toBe(true)
  const later = seconds.filter(second => backoff.tryAllowReplacement('web', (10_000 + second) * 1_000))
  expect(later).toEqual(taken)
})
