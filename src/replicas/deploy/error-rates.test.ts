import { expect, test } from 'vitest'
import { ErrorRates } from './error-rates.ts'

const server = (address: string, requests: number, errors: number) => {
  return { node: address.slice(0, 1), address, requests, errors }
}

/** Host `a` switches, and its new server `a:2` answers 10 of 50 requests with an error. */
function problemWith(before: { requests: number; errors: number }, oldErrors?: number) {
  const rates = new ErrorRates()
  const other = (requests: number, errors: number) =>
    oldErrors === undefined ? [] : [server('b:1', requests, errors)]
  rates.add(
    'lb',
    { servers: [server('a:1', 900, 0), ...other(900, 0)], recent: before },
    () => 'not-begun',
  )
  const servers = [server('a:1', 905, 0), server('a:2', 50, 10), ...other(950, oldErrors ?? 0)]
  rates.add('lb', { servers, recent: before }, node => (node === 'a' ? 'begun' : 'not-begun'))
  return rates.problem()
}

test('a release is bad only if the old servers do better in the same time', () => {
  expect(problemWith({ requests: 100, errors: 0 }, 0)).toBeDefined()
  expect(problemWith({ requests: 100, errors: 0 }, 10)).toBeUndefined()
})

test('without an old server, a release is compared with the time before it', () => {
  expect(problemWith({ requests: 100, errors: 0 })).toBeDefined()
  expect(problemWith({ requests: 100, errors: 50 })).toBeUndefined()
})

test('four errors do not make a release bad, and a reload of HAProxy hides none', () => {
  const rates = new ErrorRates()
  const recent = { requests: 100, errors: 0 }
  const problemAfter = (requests: number, errors: number) => {
    rates.add('lb', { servers: [server('a:1', requests, errors)], recent }, () => 'done')
    return rates.problem()
  }
  expect([problemAfter(1_000, 0), problemAfter(1_010, 4)]).toEqual([undefined, undefined])
  expect(problemAfter(10, 1)).toMatch(/^5 of 20 requests/) // it counts from 0 again
})
