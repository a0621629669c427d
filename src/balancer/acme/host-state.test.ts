import { expect, test } from 'vitest'
import { HostState } from './host-state.ts'
import { makeProblem, OrderError, type OrderProblem } from './problem.ts'

const MINUTE = 60_000
const HOUR = 3_600_000
const DAY = 86_400_000
const NO_ADDRESS = makeProblem('acme-no-address', '')

const newState = () => new HostState('example.org', 'https://authority', 0)

/**
 * Makes every order attempt fail for a week.
 * @param code why the attempts fail. With `crash`, the agent exits before it records a result.
 * @returns the times of the attempts, in milliseconds
 */
function failForAWeek(state: HostState, code: OrderProblem['code'] | 'crash'): number[] {
  const times: number[] = []
  for (let atMs = state.nextOrderMs('other'); atMs < 7 * DAY; atMs = state.nextOrderMs('other')) {
    times.push(atMs)
    const attempt = state.beginAttempt('lb', atMs)
    if (code !== 'crash') state.recordFailure(attempt, new OrderError(code, ''), atMs)
  }
  return times
}

const mostInOneHour = (times: readonly number[]) =>
  Math.max(...times.map(start => times.filter(ms => ms >= start && ms < start + HOUR).length))
const pauseOf = (state: HostState, node = 'other') =>
  state.nextOrderMs(node) - (state.attempt?.atMs ?? 0)

test.for(['crash', 'acme-refused', 'acme-challenge', 'acme-bad-response', 'acme-hook'] as const)(
  'after each %s, the backoff grows until there is only one order per day',
  code => {
    const state = newState()
    expect(mostInOneHour(failForAWeek(state, code))).toBeLessThan(5)
    expect(pauseOf(state)).toBe(DAY)
  },
)

test('a domain that resolves elsewhere gets its first order after a minute, and then at most one per hour', () => {
  const state = newState()
  state.recordSelfCheck({ problem: NO_ADDRESS }, 0)
  const times = failForAWeek(state, 'acme-challenge')
  expect([times[0], mostInOneHour(times), pauseOf(state)]).toEqual([MINUTE, 1, DAY])
  expect(state.problem('lb')?.code).toBe('acme-no-address')
})

test('a domain whose DNS is fixed after several days is ordered within 15 minutes of its last failure', () => {
  const state = newState()
  state.recordSelfCheck({ problem: NO_ADDRESS }, 0)
  failForAWeek(state, 'acme-challenge')
  state.recordSelfCheck({}, 7 * DAY)
  expect(pauseOf(state)).toBe(15 * MINUTE)
})

test('behind NAT, where the self-check always fails, the real cause is shown and the normal backoff applies', () => {
  const state = newState()
  state.recordSelfCheck({ problem: NO_ADDRESS }, 0)
  failForAWeek(state, 'acme-unreachable')
  expect([state.problem('lb')?.code, pauseOf(state)]).toEqual(['acme-unreachable', 15 * MINUTE])
})

test('`muster apply` shortens the backoff, but not a delay that the authority requested', () => {
  const state = newState()
  failForAWeek(state, 'acme-refused')
  state.requestRetry()
  expect(pauseOf(state)).toBe(5_000)
  state.recordFailure(
    state.beginAttempt('lb', 0),
    new OrderError('acme-refused', '', { retryAfterMs: DAY }),
    0,
  )
  state.requestRetry()
  expect(pauseOf(state)).toBe(DAY)
})

test('another load balancer adopts the backoff, adjusted to its own clock, and retries before the one that failed', () => {
  const failed = newState()
  const other = newState()
  failForAWeek(failed, 'acme-refused')
  other.mergeAttempt({ host: failed.host, attempt: failed.attempt }, HOUR)
  expect(other.nextOrderMs('other')).toBe(failed.nextOrderMs('other') + HOUR)
  expect(pauseOf(other)).toBeLessThan(pauseOf(failed, 'lb'))
})

test('setting the clock back does not extend the backoff', () => {
  const state = newState()
  state.beginAttempt('lb', 365 * DAY)
  state.clampFutureTimes(DAY)
  expect(state.nextOrderMs('other')).toBe(DAY + 5_000)
})

test('a domain counts as new for 30 s, or until its first order fails', () => {
  const state = newState()
  const attempt = state.beginAttempt('lb-1', 0)
  expect([state.isAwaitingFirstCertificate(29_000), state.isAwaitingFirstCertificate(30_000)]).toEqual([
    true,
    false,
  ])
  state.recordFailure(attempt, new OrderError('acme-refused', 'no'), 1_000)
  expect(state.isAwaitingFirstCertificate(1_000)).toBe(false)
  state.beginAttempt('lb-1', 6_000)
  expect(state.isAwaitingFirstCertificate(6_000)).toBe(false)
})
