import { expect, test } from 'vitest'
import type { Clock } from '../../base/tools/index.ts'
import type { ServiceDrainResponse } from './queries.ts'
import {
  type QueryBalancers,
  type WaitOptions,
  waitUntilUnused,
  withStickySessions,
} from './service-drain.ts'

/** Returns a clock whose timers fire immediately and advance the time by their delay. */
function hurriedClock(): Clock & { nowMs(): number } {
  let nowMs = 0
  return {
    nowMs: () => nowMs,
    wallMs: () => nowMs,
    after(delayMs, fn) {
      queueMicrotask(() => {
        nowMs += delayMs
        fn()
      })
      return { cancel: () => undefined }
    },
  }
}

interface FakeBalancers {
  alive: readonly string[]
  rounds: number
  readonly ask: QueryBalancers
}

/**
 * Parses a load balancer's response from a short notation.
 * @param text `REQUESTS[ STICKY[ POOL HAS DRAINED MIN]]`
 */
function responseFrom(text: string): ServiceDrainResponse {
  const [sessions, sticky, pool, has, drained, min] = text.split(' ')
  const poolBelowMinimum =
    pool === undefined
      ? undefined
      : { pool, has: Number(has), drained: Number(drained), min: Number(min) }
  return { sessions: Number(sessions), hasStickyClients: sticky === '1', poolBelowMinimum }
}

/**
 * Returns fake load balancers that each give their next response on every query, and then keep
 * repeating the last one. `undefined` means that the load balancer doesn't respond.
 */
function fakeCluster(responses: Record<string, readonly (string | undefined)[]>): FakeBalancers {
  const responseOf = (
    [name, all]: readonly [string, readonly (string | undefined)[]],
    round: number,
  ) => {
    const text = all[Math.min(round, all.length - 1)]
    return text === undefined ? [] : [[name, responseFrom(text)] as const]
  }
  const made: FakeBalancers = {
    alive: Object.keys(responses),
    rounds: 0,
    ask: async () => {
      const round = made.rounds++
      return {
        balancers: made.alive,
        responses: new Map(Object.entries(responses).flatMap(entry => responseOf(entry, round))),
      }
    },
  }
  return made
}

const requests = (sessions: number) => ({ sessions, hasStickyClients: false })

const drain = (
  { ask }: FakeBalancers,
  options: WaitOptions = {},
  signal = new AbortController().signal,
) => waitUntilUnused(ask, 'drain', hurriedClock(), signal, options)

test('a drain finishes when no load balancer has open requests or sticky clients left', async () => {
  const cluster = fakeCluster({ a: ['3', '1', '0'], b: ['0', '0 1', '0 1', '0 1', '0'] })
  expect(await drain(cluster)).toEqual({
    usedBy: new Map(),
    silent: [],
    poolBelowMinimum: undefined,
  })
  expect(cluster.rounds).toBe(5)
})

test('load balancers are polled once a second while requests are open, and once more at the deadline', async () => {
  const cluster = fakeCluster({ a: ['12'], b: ['0'] })
  expect(await drain(cluster, { untilMs: 30_200 })).toMatchObject({
    usedBy: new Map([['a', requests(12)]]),
  })
  expect(cluster.rounds).toBe(33)
})

test('at the deadline, the result contains the last response from each load balancer', async () => {
  const cluster = fakeCluster({ a: ['3'], b: ['0 1', undefined, undefined], c: ['0 0 web 1 1 1'] })
  expect(await drain(cluster, { untilMs: 600 })).toEqual({
    usedBy: new Map([
      ['a', requests(3)],
      ['b', { sessions: 0, hasStickyClients: true }],
    ]),
    silent: [],
    poolBelowMinimum: {
      code: 'below-minimum',
      pool: 'web',
      has: 1,
      without: 1,
      min: 1,
      balancer: 'c',
      left: 0,
    },
  })
})

/** Records the list of unresponsive load balancers after each query in which that list changed. */
function silences() {
  const named: string[][] = []
  const afterQuery = ({ silent }: { readonly silent: readonly string[] }) => {
    if (silent.join() !== (named.at(-1) ?? []).join()) named.push([...silent])
  }
  return { named, afterQuery }
}

test('an unresponsive load balancer is reported after one second, and the service waits for it until the deadline', async () => {
  const { named, afterQuery } = silences()
  const cluster = fakeCluster({ a: ['0'], b: [undefined] })
  const outcome = await drain(cluster, { untilMs: 3_000, afterQuery })
  expect(outcome).toMatchObject({ silent: ['b'], usedBy: new Map() })
  expect(named).toEqual([['b']])
})

test("with `ifSilent: 'wait'`, a service waits until unresponsive load balancers respond or are declared failed", async () => {
  const answering = fakeCluster({ a: ['5'], b: [...Array.from({ length: 40 }, () => undefined), '0'] })
  expect(await drain(answering, { untilMs: 1_000, ifSilent: 'wait' })).toMatchObject({ silent: [] })
  expect(answering.rounds).toBe(41)
  const failing = fakeCluster({ a: ['0'], b: [undefined] })
  const { named, afterQuery } = silences()
  const outcome = await drain(failing, {
    untilMs: 1_000,
    ifSilent: 'wait',
    afterQuery: now => {
      afterQuery(now)
      if (now.silent.length > 0) failing.alive = ['a'] // Gossip declares b failed.
    },
  })
  expect(outcome).toEqual({
    usedBy: new Map(),
    silent: [],
    poolBelowMinimum: undefined,
  })
  expect(named).toEqual([['b'], []])
})

test('a process may be stopped when two queries in a row find no requests', async () => {
  const cluster = fakeCluster({ a: ['1', '0', '1', '0', '0'], b: ['0'] })
  await waitUntilUnused(cluster.ask, 'out', hurriedClock(), new AbortController().signal)
  expect(cluster.rounds).toBe(5)
})

test('an aborted drain queries the load balancers one last time', async () => {
  const hurry = new AbortController()
  hurry.abort()
  expect(await drain(fakeCluster({ a: ['7'] }), {}, hurry.signal)).toMatchObject({
    usedBy: new Map([['a', requests(7)]]),
  })
})

test('a drain finishes immediately in a cluster without load balancers', async () => {
  expect(await drain(fakeCluster({}))).toEqual({
    usedBy: new Map(),
    silent: [],
    poolBelowMinimum: undefined,
  })
})

test('a drain waits for sticky clients until 30 minutes after their last request, even if a reload loses that time', async () => {
  const clock = hurriedClock()
  const clickMs = 600_000
  const reloadMs = 900_000
  const ask: QueryBalancers = async () => {
    const isKnown = clock.nowMs() >= clickMs && clock.nowMs() < reloadMs
    const quietMs = isKnown ? clock.nowMs() - clickMs : 1_800_000
    return { balancers: ['a'], responses: new Map([['a', { ...requests(0), quietMs }]]) }
  }
  await waitUntilUnused(
    withStickySessions(ask, clock, () => true),
    'drain',
    clock,
    new AbortController().signal,
  )
  expect(Math.floor(clock.nowMs() / 60_000)).toBe(40)
})
