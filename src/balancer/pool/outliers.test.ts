/**
 * Tests outlier detection against simulated pools with realistic queues. Each load balancer sees only
 * the requests that it sent.
 */
import { describe, expect, test } from 'vitest'
import { seededRandom } from '../../base/tools/index.ts'
import { NO_TRAFFIC, Outliers } from './outliers.ts'

const STEP_MS = 20
const TIMEOUTS = { checkMs: 500, serverMs: 30_000 }
const NEVER = Number.POSITIVE_INFINITY

/** A simulated response, which begins after `ms`. The session then stays open for another `openMs`. */
interface Response {
  readonly ms: number
  readonly isError?: boolean
  readonly openMs?: number
  /** True if the client disconnects right after sending the request. */
  readonly isLeft?: boolean
}

interface Asked {
  readonly server: number
  readonly atMs: number
  /** A number from 0 to 1 that represents the request's path. Undefined for a probe. */
  readonly path: number | undefined
}

interface Site {
  readonly answer: (asked: Asked) => Response
  readonly servers?: number
  /** The number of requests that a server handles concurrently. */
  readonly workers?: number
  readonly rateAt?: (atMs: number) => number
  /** The requests per second that one client deliberately sends to server 0. Their `path` is -1. */
  readonly aimed?: number
}

interface Run {
  readonly rate: number
  readonly balancers: number
  readonly balance: 'leastconn' | 'roundrobin'
  readonly seed: number
}

const RUNS: Run[] = [0.5, 10, 200].flatMap(rate =>
  [1, 2].flatMap(balancers =>
    (['leastconn', 'roundrobin'] as const).flatMap(balance =>
      [1, 2].map(seed => ({ rate, balancers, balance, seed })),
    ),
  ),
)
const FAST: Response = { ms: 20 }
const ERROR: Response = { ms: 0, isError: true }
const HANG: Response = { ms: NEVER }
/** The time at which the simulated faults begin. */
const BEGIN_MS = 30_000
const during = (atMs: number, forMs: number) => atMs >= BEGIN_MS && atMs < BEGIN_MS + forMs

describe('harmless conditions never replace a server, time out a request, or eject more than half of the pool', () => {
  const sites: Record<string, Site & { readonly isNeverEjected?: true }> = {
    'a healthy site': { answer: () => FAST, isNeverEjected: true },
    'a site with one failing path': {
      answer: ({ path = 1 }) => (path < 0.3 ? ERROR : FAST),
      isNeverEjected: true,
    },
    'a site with a failing home page': {
      answer: ({ path = 0 }) => (path < 0.3 ? ERROR : FAST),
      isNeverEjected: true,
    },
    'a database that is down for a minute': {
      answer: ({ atMs, path = 1 }) => (during(atMs, 60_000) && path > 0.1 ? ERROR : FAST),
      isNeverEjected: true,
    },
    'a database outage that the servers notice one after another': {
      answer: ({ atMs, server }) => (during(atMs - server * 3_000, 60_000) ? ERROR : FAST),
    },
    'a database that is locked for 25 s': {
      answer: ({ atMs, path = 1 }) =>
        during(atMs, 25_000) && path > 0.3 ? { ms: BEGIN_MS + 25_000 - atMs } : FAST,
    },
    'event streams': {
      answer: ({ path = 1 }) => (path < 0.8 ? { ms: 20, openMs: 60_000 } : FAST),
      isNeverEjected: true,
    },
    'long polls': {
      answer: ({ path = 1 }) => (path < 0.9 ? { ms: 25_000 } : FAST),
      isNeverEjected: true,
    },
    'slow exports': {
      answer: ({ path = 1 }) => (path < 0.05 ? { ms: 20_000 } : FAST),
      isNeverEjected: true,
    },
    'a pause of 5 s in one server': {
      answer: ({ atMs, server }) =>
        server === 0 && during(atMs, 5_000) ? { ms: BEGIN_MS + 5_000 - atMs } : FAST,
    },
    'a surge to twice the capacity': {
      answer: () => ({ ms: 200 }),
      workers: 2,
      rateAt: atMs => (during(atMs, 10_000) ? 60 : 26),
      isNeverEjected: true,
    },
    'a client that deliberately triggers errors on one server': {
      answer: ({ path }) => (path === -1 ? ERROR : FAST),
      aimed: 50,
    },
  }
  test.each(Object.entries(sites))('%s', (_, site) => {
    for (const run of RUNS) {
      const { confirmedAtMs, ejectedMax, longestEjectionMs, late } = simulate(site, run)
      expect({ run, confirmedAtMs, late }).toEqual({ run, confirmedAtMs: undefined, late: 0 })
      expect(ejectedMax, JSON.stringify(run)).toBeLessThanOrEqual(site.isNeverEjected ? 0 : 1)
      expect(longestEjectionMs, JSON.stringify(run)).toBeLessThanOrEqual(61_000)
    }
  })
})

test('a client cannot get a server ejected by provoking errors on it while other clients use it', () => {
  const site: Site = {
    answer: ({ path }) => (path === -1 ? ERROR : FAST),
    aimed: 50,
    rateAt: () => 200,
  }
  for (const run of RUNS) expect(simulate(site, run).ejectedMax, JSON.stringify(run)).toBe(0)
})

test('a client cannot get a server replaced by sending it slow requests and abandoning them', () => {
  const site: Site = {
    answer: ({ path }) => (path === -1 ? { ms: 29_000, isLeft: true } : FAST),
    aimed: 8,
  }
  for (const run of RUNS) expect(simulate(site, run).confirmedAtMs, JSON.stringify(run)).toBeUndefined()
})

test('a server that passes its probe while all of its few requests time out is confirmed as hung at its first ejection', () => {
  const outliers = new Outliers()
  for (let second = 0; second < 120 && outliers.verdictOf('stalled') === undefined; second++) {
    const requests = Number(second % 15 === 0)
    const stalled = { ...NO_TRAFFIC, requests, broken: second < 30 ? 0 : requests, open: 2 }
    const well = { ...NO_TRAFFIC, requests: 7, responses: 7 }
    const servers = Object.entries({ stalled, well }).map(([key, traffic]) => ({ key, traffic }))
    outliers.addSamples(servers, TIMEOUTS, second * 1_000)
    for (const key of outliers.listServersToProbe()) outliers.recordProbe(key, false, second * 1_000)
  }
  expect(outliers.verdictOf('stalled')).toEqual({ cause: 'hung', isEjected: true, isConfirmed: true })
})

describe('a broken server', () => {
  const broken = (fault: (asked: Asked) => Response, servers = 3): Site => ({
    servers,
    answer: asked => (asked.server === 0 && asked.atMs >= BEGIN_MS ? fault(asked) : FAST),
  })
  const busy = RUNS.filter(({ rate }) => rate >= 10)

  test.each([2, 3, 8])(
    'is ejected within seconds if it hangs, and confirmed later (%i servers)',
    count => {
      for (const run of busy) {
        const {
          ejectedAtMs = NEVER,
          confirmedAtMs = NEVER,
          victims,
        } = simulate(
          broken(() => HANG, count),
          run,
        )
        expect(ejectedAtMs - BEGIN_MS, JSON.stringify(run)).toBeLessThanOrEqual(
          count > 3 ? 5_000 : 4_000,
        )
        expect(confirmedAtMs - ejectedAtMs).toBeLessThanOrEqual(10_000)
        expect(victims).toEqual([0])
      }
    },
  )

  test('is ejected if it returns only errors, and stays out of rotation while its probe fails', () => {
    for (const run of RUNS) {
      const { confirmedAtMs, lost, victims } = simulate(
        broken(() => ERROR),
        run,
      )
      expect({ run, victims, isConfirmed: confirmedAtMs !== undefined }).toEqual({
        run,
        victims: [0],
        isConfirmed: true,
      })
      expect(lost, JSON.stringify(run)).toBeLessThanOrEqual(12 * run.balancers + run.rate)
    }
  })

  test.each([
    ['errors', ERROR],
    ['nothing', HANG],
  ])('is detected even though it passes its probe, if clients get %s', (_, fault) => {
    for (const run of busy.filter(({ balance }) => fault === ERROR || balance === 'roundrobin')) {
      const site = broken(({ path }) => (path === undefined ? FAST : fault))
      const { ejectedAtMs = NEVER, confirmedAtMs, victims } = simulate(site, run)
      expect(ejectedAtMs - BEGIN_MS, JSON.stringify(run)).toBeLessThanOrEqual(8_000)
      expect({ run, victims, isConfirmed: confirmedAtMs !== undefined }).toEqual({
        run,
        victims: [0],
        isConfirmed: true,
      })
    }
  })

  test('stays in rotation if it is the last one, and is only confirmed after timeouts.server', () => {
    for (const run of RUNS) {
      const { ejectedMax, confirmedAtMs = NEVER } = simulate(
        broken(() => HANG, 1),
        run,
      )
      expect(ejectedMax).toBe(0)
      expect(confirmedAtMs - BEGIN_MS).toBeGreaterThanOrEqual(TIMEOUTS.serverMs)
      expect(confirmedAtMs).toBeLessThan(NEVER)
    }
  })

  test("isn't ejected if that would take more than half of the pool out of rotation", () => {
    const site: Site = {
      servers: 5,
      answer: ({ server, atMs }) => (server < 4 && atMs >= BEGIN_MS ? ERROR : FAST),
    }
    for (const run of busy) expect(simulate(site, run).ejectedMax, JSON.stringify(run)).toBe(2)
  })

  test('is ejected even beyond the limit of half of the pool if it has never responded successfully', () => {
    for (const aimed of [0, 5]) {
      const site: Site = { servers: 3, aimed, answer: ({ server }) => (server < 2 ? ERROR : FAST) }
      for (const run of busy) {
        const { ejectedMax, victims } = simulate(site, run)
        expect([ejectedMax, victims.includes(2)], JSON.stringify(run)).toEqual([2, false])
      }
    }
  })
})

function simulate(site: Site, { rate, balancers: balancerCount, balance, seed }: Run) {
  const { servers: count = 3, workers = NEVER, rateAt = () => rate, aimed = 0 } = site
  const seeded = seededRandom(seed)
  const random = () => seeded.float()
  const ids = Array.from({ length: count }, (_, id) => id)
  const balancers = Array.from({ length: balancerCount }, () => ({
    outliers: new Outliers(),
    traffic: ids.map(() => ({ ...NO_TRAFFIC })),
    probing: new Set<number>(),
    ejectedSinceMs: new Map<number, number>(),
    turn: 0,
  }))
  type Balancer = (typeof balancers)[number]
  const events = new Map<number, (() => void)[]>()
  let nowMs = 0
  const after = (ms: number, event: () => void) => {
    const step = Math.ceil((nowMs + Math.max(1, ms)) / STEP_MS)
    if (ms < NEVER) events.set(step, [...(events.get(step) ?? []), event])
  }
  const freeAtMs = ids.map(() => Array.from({ length: workers === NEVER ? 0 : workers }, () => 0))
  const ask = (server: number, path: number | undefined): Response => {
    const answer = site.answer({ server, path, atMs: nowMs })
    const free = freeAtMs[server]?.sort((a, b) => a - b) ?? []
    if (free[0] === undefined) return answer
    free[0] = Math.max(nowMs, free[0]) + answer.ms
    return { ...answer, ms: free[0] - nowMs }
  }
  const result = {
    ejectedAtMs: undefined as number | undefined,
    confirmedAtMs: undefined as number | undefined,
    ejectedMax: 0,
    longestEjectionMs: 0,
    lost: 0,
    late: 0,
    victims: [] as number[],
  }
  const send = (balancer: Balancer, server: number, path: number) => {
    const traffic = balancer.traffic[server] as Balancer['traffic'][number]
    const { ms, isError = false, openMs = 0, isLeft = false } = ask(server, path)
    traffic.requests++
    if (isLeft) return
    traffic.open++
    const isLate = ms > TIMEOUTS.serverMs
    if (isLate || isError) result.lost++
    if (isLate) result.late++
    after(Math.min(ms, TIMEOUTS.serverMs) + openMs, () => traffic.open--)
    after(Math.min(ms, TIMEOUTS.serverMs), () => {
      if (isLate) {
        traffic.broken++
        return
      }
      traffic.responses++
      traffic.errors += Number(isError)
      traffic.meanMs += (ms - traffic.meanMs) / 20
    })
  }
  const choose = (balancer: Balancer) => {
    const ready = ids.filter(id => !balancer.ejectedSinceMs.has(id))
    const openOf = (id: number) => (balance === 'leastconn' ? (balancer.traffic[id]?.open ?? 0) : 0)
    const least = ready.filter(id => openOf(id) === Math.min(...ready.map(openOf)))
    return least[balancer.turn++ % least.length] as number
  }
  const sample = (balancer: Balancer) => {
    const { outliers, traffic, probing, ejectedSinceMs } = balancer
    outliers.addSamples(
      traffic.map((own, id) => ({ key: `${id}`, traffic: { ...own } })),
      { ...TIMEOUTS, canClientsChoose: aimed > 0 },
      nowMs,
    )
    for (const own of traffic) Object.assign(own, { requests: 0, responses: 0, errors: 0, broken: 0 })
    for (const id of ids) {
      const { isEjected, isConfirmed } = outliers.verdictOf(`${id}`) ?? {}
      if (isConfirmed) result.confirmedAtMs ??= nowMs
      if (!isEjected) ejectedSinceMs.delete(id)
      else {
        if (!ejectedSinceMs.has(id)) ejectedSinceMs.set(id, nowMs)
        result.ejectedAtMs ??= nowMs
        result.longestEjectionMs = Math.max(
          result.longestEjectionMs,
          nowMs - (ejectedSinceMs.get(id) ?? 0),
        )
        if (!result.victims.includes(id)) result.victims.push(id)
      }
    }
    result.ejectedMax = Math.max(result.ejectedMax, ejectedSinceMs.size)
    for (const id of outliers.listServersToProbe().map(Number)) {
      if (probing.has(id)) continue
      probing.add(id)
      const { ms, isError = false } = ask(id, undefined)
      after(ms, () => {
        probing.delete(id)
        outliers.recordProbe(`${id}`, isError, nowMs)
      })
    }
  }
  const arrivals = (perSecond: number) => {
    let arrived = 0
    for (let left = random(); left > Math.exp((-perSecond * STEP_MS) / 1_000); left *= random())
      arrived++
    return arrived
  }
  for (let step = 0; nowMs < 180_000; nowMs = ++step * STEP_MS) {
    for (const event of events.get(step) ?? []) event()
    events.delete(step)
    for (const balancer of balancers) {
      for (let n = arrivals(rateAt(nowMs) / balancerCount); n > 0; n--)
        send(balancer, choose(balancer), random())
      // A client with a sticky session still reaches an ejected server.
      for (let n = arrivals(aimed); n > 0; n--) send(balancer, 0, -1)
      if (nowMs % 1_000 === 0) sample(balancer)
    }
  }
  return result
}
