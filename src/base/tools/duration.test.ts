import { expect, test } from 'vitest'
import { parseDuration } from './duration.ts'

test('a duration is parsed in Go’s format, and a number without a unit is rejected', () => {
  expect(['300ms', '1.5s', '2m', '1h10m', '0', '0s', '1us'].map(parseDuration)).toEqual([
    300, 1500, 120_000, 4_200_000, 0, 0, 0.001,
  ])
  for (const bad of ['', '5', '-1s', '1 s', 's', '1d', '1e3s', '.s', '9999999h'])
    expect(parseDuration(bad)).toBeUndefined()
})
