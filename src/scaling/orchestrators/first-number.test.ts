import { expect, test } from 'vitest'
import { FirstNumber } from './first-number.ts'

/** @returns the second of the first call, and its number */
function start(
  saved: number | undefined,
  serversAt: (second: number) => number,
  joinSecond = Infinity,
) {
  const first = new FirstNumber(saved, 0)
  let second = 0
  for (; !first.isFound(second * 1_000); second++)
    first.observe(serversAt(second), second >= joinSecond, second * 1_000)
  return [second, first.number]
}

test('a new balancer waits for servers that find it late, and one after the other', () => {
  expect(start(undefined, second => Math.min(8, Math.max(0, 2 * (second - 25))), 26)).toEqual([32, 8])
})

test('a new balancer that stays alone makes its first call after 35 s', () => {
  expect(start(undefined, () => 0)).toEqual([35, 0])
})

test('a balancer that has run before goes on with its last number, also if it finds no server', () => {
  expect(start(8, () => 0)).toEqual([3, 8])
})
