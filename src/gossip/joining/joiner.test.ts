import { expect, test } from 'vitest'
import { type Clock, type LogFields, seededRandom, silentLog } from '../../base/tools/index.ts'
import type { JoinMember } from './join-list.ts'
import { type JoinOperations, keepJoined } from './joiner.ts'

/**
 * Returns a clock whose timers fire immediately, so that a thousand pauses take no real time. The
 * length of each pause is added to `pauses`.
 */
function instantClock(pauses: number[]): Clock {
  let nowMs = 0
  return {
    nowMs: () => nowMs,
    wallMs: () => nowMs,
    after(delayMs, fn) {
      pauses.push(delayMs)
      const handle = setImmediate(() => {
        nowMs += delayMs
        fn()
      })
      return { cancel: () => clearImmediate(handle) }
    },
  }
}

function cluster(responsesAt: (attempt: number, address: string) => boolean) {
  const attempts: string[] = []
  const alive = new Map<string, boolean>()
  const state = {
    attempts,
    alive,
    canJoin: () => true,
    view: () => ({ self, others: [...alive].map(([name, isAlive]) => member(name, isAlive)) }),
    join(addresses: readonly string[]): ReturnType<JoinOperations['join']> {
      const address = addresses[0] as string
      attempts.push(address)
      const good = responsesAt(attempts.filter(tried => tried === address).length, address)
      if (good) alive.set(address, true)
      const answered = good ? [member(address, true)] : []
      return Promise.resolve({
        contacted: answered.length,
        answered,
        errors: good ? [] : [refused(address)],
      })
    },
  }
  return state
}

const refused = (address: string) => ({ address, error: 'refused' })

/** Returns a member whose IP address is derived from its name. */
function member(name: string, isAlive: boolean): JoinMember {
  return { name, ip: `10.0.0.${name.charCodeAt(0)}`, port: 7946, isAlive }
}

const self = member('self', true)

async function run(target: ReturnType<typeof cluster>, addresses: string[], until: () => boolean) {
  const pauses: number[] = []
  const [warnings, infos]: [string[], string[]] = [[], []]
  const ended = new AbortController()
  const noted =
    (where: string[]) =>
    ({ address }: LogFields, sentence: string) =>
      void where.push(address === undefined ? sentence : `${String(address)}: ${sentence}`)
  const log = { ...silentLog, warn: noted(warnings), info: noted(infos) }
  const clock = instantClock(pauses)
  const stopWhenDone: Clock = {
    ...clock,
    after(delayMs, fn) {
      if (until()) queueMicrotask(() => ended.abort())
      return clock.after(delayMs, fn)
    },
  }
  const config = { addresses, retryIntervalMs: 5_000 }
  let joins = 0
  const onJoined = () => {
    joins++
  }
  await keepJoined(
    config,
    { clock: stopWhenDone, random: seededRandom(1), log },
    target,
    onJoined,
    ended.signal,
  )
  return { pauses, warnings, infos, joins, tookMs: clock.nowMs() }
}

test('a missing peer is retried with growing pauses, and is logged only once', async () => {
  const target = cluster(attempt => attempt > 20)
  const { pauses, warnings } = await run(target, ['a'], () => target.alive.size > 0)
  expect(target.attempts).toHaveLength(21)
  expect(warnings).toHaveLength(1)
  expect(Math.max(...pauses)).toBeLessThanOrEqual(5_000 * 1.25)
  expect(pauses[0]).toBeLessThan(300)
})

test('an address that responded is not retried while its member is alive, but the other addresses are', async () => {
  const target = cluster((attempt, address) => address === 'a' || attempt > 3)
  await run(target, ['a', 'b'], () => target.attempts.filter(tried => tried === 'b').length > 3)
  expect(target.attempts.filter(tried => tried === 'a')).toHaveLength(1)
})

test('a node that finds itself alone tries all its addresses again', async () => {
  const target = cluster(() => true)
  let lonely = false
  await run(target, ['a'], () => {
    if (target.attempts.length === 1 && !lonely) {
      lonely = true
      target.alive.set('a', false)
    }
    return target.attempts.length > 1
  })
  expect(target.attempts).toEqual(['a', 'a'])
})

test('a join that throws does not stop the joiner', async () => {
  const target = cluster(() => false)
  target.join = address => {
    target.attempts.push(String(address))
    return Promise.reject(new Error('this node has left or stopped, so it cannot join'))
  }
  const { warnings } = await run(target, ['a'], () => target.attempts.length > 3)
  expect(target.attempts.length).toBeGreaterThan(3)
  expect(warnings).toHaveLength(1)
})

test('a node whose join list has only its own address does not count as joined', async () => {
  const target = cluster(() => true)
  target.join = addresses => {
    target.attempts.push(String(addresses))
    return Promise.resolve({ contacted: 1, answered: [self], errors: [] })
  }
  const { joins } = await run(target, ['self'], () => target.attempts.length > 2)
  expect(joins).toBe(0)
})

test('an unresponsive peer does not delay stopping the node', async () => {
  const target = cluster(() => false)
  const ended = new AbortController()
  target.join = () => {
    queueMicrotask(() => ended.abort())
    return new Promise(() => undefined)
  }
  const deps = { clock: instantClock([]), random: seededRandom(1), log: silentLog }
  await keepJoined(
    { addresses: ['a'], retryIntervalMs: 5_000 },
    deps,
    target,
    () => undefined,
    ended.signal,
  )
  expect(ended.signal.aborted).toBe(true)
})

test('onJoined is called after the first response, without waiting for another address', async () => {
  const answering = cluster(() => true)
  const join: JoinOperations['join'] = addresses =>
    addresses[0] === 'silent' ? new Promise(() => undefined) : answering.join(addresses)
  const target = { ...answering, join }
  const ended = new AbortController()
  const deps = { clock: instantClock([]), random: seededRandom(1), log: silentLog }
  const config = { addresses: ['silent', 'a'], retryIntervalMs: 5_000 }
  // This call never returns unless `onJoined` is called.
  await keepJoined(config, deps, target, () => ended.abort(), ended.signal)
  expect(answering.attempts).toEqual(['a'])
})

test('a peer that disappeared is retried every second even though others are alive, and its return is logged', async () => {
  const target = cluster((attempt, address) => address === 'a' || attempt === 1 || attempt > 40)
  let gone = false
  const { infos, warnings, tookMs } = await run(target, ['a', 'b'], () => {
    if (target.alive.get('b') === true && !gone) {
      gone = true
      target.alive.set('b', false)
    }
    return target.attempts.length > 41
  })
  expect(target.attempts.filter(tried => tried === 'a')).toHaveLength(1)
  expect(tookMs).toBeLessThan(90_000) // The clock adds up the pauses of both addresses.
  expect(warnings).toEqual([])
  expect(infos).toEqual([
    'a: joined the cluster',
    'b: a peer from the join list is no longer in the cluster; retrying until it is back',
    'b: a peer from the join list is now reachable',
  ])
})

test('a missing peer is tried every second for ten minutes, then at the retry interval', async () => {
  const target = cluster((attempt, address) => address === 'a' || attempt === 1)
  const { tookMs } = await run(target, ['a', 'b'], () => {
    target.alive.set('b', false)
    return target.attempts.length > 800
  })
  // At most 600 of the attempts can fall within the first ten minutes.
  expect(tookMs).toBeGreaterThan(3_000_000)
})

test('an unresponsive peer is logged once even though another peer responded, and once more when it responds', async () => {
  const target = cluster((attempt, address) => address === 'a' || attempt > 30)
  const { infos, warnings } = await run(target, ['a', 'typo'], () => target.alive.has('typo'))
  expect(warnings).toEqual([
    'typo: a peer from the join list is not responding; retrying until it responds',
  ])
  expect(infos).toEqual(['a: joined the cluster', 'typo: a peer from the join list is now reachable'])
})

test('no address is tried or logged while the node is leaving the cluster', async () => {
  const target = cluster(() => false)
  let looks = 0
  target.canJoin = () => ++looks < 0
  const { warnings } = await run(target, ['a'], () => looks > 10)
  expect([target.attempts, warnings]).toEqual([[], []])
})
