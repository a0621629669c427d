import { expect, test } from 'vitest'
import { SeenEvents } from './seen.ts'

test('during a flood of small events, only a limited number are remembered, but none is delivered twice', () => {
  const seen = new SeenEvents()
  const add = (n: number) => seen.add(Math.floor(n / 20), `event ${n}`, new Uint8Array())
  const flood = Array.from({ length: 10_000 }, (_, n) => n)
  expect(flood.every(add)).toBe(true)
  expect(seen.slots.flatMap(slot => slot?.events ?? []).length).toBeLessThanOrEqual(2_048)
  expect(flood.some(add)).toBe(false)
})
