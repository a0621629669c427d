import { appendFileSync, mkdtempSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import type { Range } from '../../../cluster/api/index.ts'
import { silentLog, systemClock } from '../../../base/tools/index.ts'
import { ALL_POOLS, emptyRequestTotals, type RequestFailure } from '../../../balancer/metrics/index.ts'
import { toBucket } from '../../../balancer/metrics/histogram.ts'
import type { SlowPath } from '../../../balancer/metrics/slow-paths.ts'
import { Counts, serializeCounts, TrafficStore } from '../../../balancer/metrics/traffic-store.ts'
import { buildFailureList, buildMetricHistory } from './cluster-metrics.ts'

const MINUTE_MS = 60_000
const DAY_MS = 1_440 * MINUTE_MS
const MIDNIGHT_MS = Date.UTC(2027, 0, 4)

/** Simulates a load balancer that counts traffic. Its clock advances with each sample. */
class Counter {
  readonly directory = mkdtempSync(join(tmpdir(), 'metrics-'))
  wallMs: number
  store = this.#newStore()

  constructor(wallMs = MIDNIGHT_MS) {
    this.wallMs = wallMs
    onTestFinished(() => rmSync(this.directory, { recursive: true }))
  }

  /** Records `rate` requests per second for `forMs`. Each request takes `ms` milliseconds. */
  count(
    forMs: number,
    {
      rate = 10,
      ms = 20,
      stepMs = 1_000,
      failures = [] as RequestFailure[],
      slow = [] as SlowPath[],
    } = {},
  ): void {
    for (let doneMs = 0; doneMs < forMs; doneMs += stepMs, this.wallMs += stepMs) {
      const requests = (rate * stepMs) / 1_000
      const web = {
        ...emptyRequestTotals(),
        requests,
        failed: failures.length,
        times: new Map([[toBucket(ms), requests]]),
        failures,
        slow,
      }
      const pools = new Map([
        [ALL_POOLS, { ...web, failures: [] }],
        ['web', web],
      ])
      this.store.add({ atMs: this.wallMs, measuredMs: stepMs, isSampled: false, pools })
    }
  }

  /**
   * Simulates killing the agent and starting it again after `forMs`, which loses everything that was
   * only in memory.
   */
  async kill(forMs: number): Promise<void> {
    // Waits for pending writes.
    for (const range of ['1h', '24h', '7d'] as const) await this.store.readCounts({ range })
    this.wallMs += forMs
    this.store = this.#newStore()
    await this.store.load()
  }

  #newStore(): TrafficStore {
    const clock = { ...systemClock, wallMs: () => this.wallMs }
    return new TrafficStore(this.directory, { clock, log: silentLog })
  }
}

/**
 * Collects the metrics of all `counters`. Each response is serialized and parsed, as it would be
 * between agents.
 */
async function allOf(range: Range, ...counters: Counter[]) {
  const query = { range, pool: 'web' }
  const responses = new Map()
  for (const [index, { store }] of counters.entries()) {
    const json = JSON.stringify(serializeCounts(await store.readCounts(query)))
    responses.set(`lb-${index + 1}`, Counts.parse(JSON.parse(json)))
  }
  return { query, untilMs: counters[0]?.wallMs ?? 0, responses, missing: [] }
}

test('response times are computed over the requests of both load balancers, even if their clocks differ', async () => {
  const quick = new Counter()
  const slow = new Counter(MIDNIGHT_MS - 5 * MINUTE_MS)
  quick.count(MINUTE_MS, { rate: 90, ms: 20 })
  slow.count(MINUTE_MS, { rate: 10, ms: 900 })

  const { series, notes } = buildMetricHistory(await allOf('10m', quick, slow))

  expect(series.points).toHaveLength(6)
  expect(series.points[0]).toEqual({
    atMs: MIDNIGHT_MS,
    requests: 100,
    failed: 0,
    clientErrors: 0,
    waiting: 0,
    medianMs: 21,
    p95Ms: 940,
  })
  expect(series).toMatchObject({ requests: 6_000, times: { medianMs: 21, p95Ms: 940 } })
  expect(notes).toEqual([])
})

test('killing an agent loses at most 10 s of metrics in each range, and its downtime shows as a gap rather than as 0', async () => {
  const killed = new Counter()
  const other = new Counter()
  killed.count(7 * MINUTE_MS + 5_000)
  await killed.kill(55_000)
  appendFileSync(join(killed.directory, '1h.jsonl'), `\n[${killed.wallMs},1000,0,[["we`)
  killed.count(MINUTE_MS)
  other.count(9 * MINUTE_MS)

  for (const range of ['1h', '24h', '7d'] as const)
    expect(buildMetricHistory(await allOf(range, killed))).toMatchObject({
      series: { requests: 8 * 60 * 10 },
      notes: [expect.stringMatching(/^For 1 m of this period, lb-1 recorded no metrics/)],
    })
  expect(buildMetricHistory(await allOf('1h', killed)).series.points).toHaveLength(8 * 6)
  const { points } = buildMetricHistory(await allOf('1h', killed, other)).series
  expect(points.filter(({ isPartial }) => isPartial).map(({ requests }) => requests)).toEqual(
    Array(6).fill(10),
  )
})

test('a week of metrics is kept, and the files stop growing', { tags: 'slow' }, async () => {
  const counter = new Counter()
  const bytes = () =>
    readdirSync(counter.directory).reduce(
      (sum, name) => sum + statSync(join(counter.directory, name)).size,
      0,
    )
  counter.count(22 * DAY_MS, { stepMs: 30 * MINUTE_MS })
  await counter.kill(0)

  const { series } = buildMetricHistory(await allOf('7d', counter))

  expect(series.points.length).toBeGreaterThanOrEqual(7 * 48 - 2)
  expect(bytes()).toBeLessThan(6 * 370 * 110)
})

test('a flood of distinct paths does not hide a frequent path, or any status or server', async () => {
  const counter = new Counter()
  const failure = {
    code: 'server-error',
    status: 502,
    method: 'GET',
    server: 'web-1',
    count: 1,
    lastMs: 1,
  } as const
  for (let second = 0; second < 30; second++) {
    const flood = Array.from({ length: 100 }, (_, index) => ({
      ...failure,
      status: 500,
      path: `/${second}x${index}`,
    }))
    const cart = { ...failure, path: '/cart' }
    counter.count(1_000, { failures: [...flood, cart, cart] })
  }

  const { requests, failed, others } = buildFailureList(await allOf('1h', counter))

  expect(requests.slice(0, 2)).toMatchObject([
    { status: 500, path: '*', server: 'web-1' },
    { status: 502, path: '/cart', count: 60 },
  ])
  expect({ failed, others }).toEqual({ failed: 30 * 102, others: 0 })
})

test('a note says when metrics cannot be saved to disk', async () => {
  const counter = new Counter()
  rmSync(counter.directory, { recursive: true })
  writeFileSync(counter.directory, '')
  counter.count(MINUTE_MS)
  expect(buildMetricHistory(await allOf('1h', counter)).notes).toEqual([
    expect.stringContaining('cannot be saved on lb-1'),
  ])
})

test('metrics from a member are refused if they are malformed or contain control characters', () => {
  const accepts = (tally: unknown[]) =>
    Counts.safeParse({
      untilMs: 1,
      steps: [],
      whole: [1, 1, false, [['web', ...tally, []]]],
      lacks: [],
    }).success
  expect(accepts([[1, 1, 0], [], [['closed', 502, 'GET', '/', null, 1, 1]]])).toBe(true)
  expect(accepts([[1, 1, 0], [], [['closed', 502, 'GET', '/\u001b[2J', null, 1, 1]]])).toBe(false)
  expect(accepts([[1, 1, 0], [1e9, 1], []])).toBe(false)
  expect(accepts([[-1, 1, 0], [], []])).toBe(false)
})

test('the slowest paths from all load balancers are listed, slowest first', async () => {
  const first = new Counter()
  const second = new Counter()
  const once = (path: string, ms: number) => ({ method: 'GET', path, count: 1, totalMs: ms, maxMs: ms })
  first.count(20_000, { slow: [once('/search', 300), once('/report', 1_000)] })
  second.count(20_000, { slow: [once('/report', 3_000)] })
  expect(buildFailureList(await allOf('10m', first, second)).slow).toMatchObject([
    { pool: 'web', path: '/report', count: 40, meanMs: 2_000, maxMs: 3_000 },
    { path: '/search', count: 20, meanMs: 300 },
  ])
})
