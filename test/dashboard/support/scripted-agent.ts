/** Serves the built dashboard, and answers its API requests like an agent, using a test's report. */
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import type {
  ApplicationStatus,
  FailureList,
  MetricHistory,
  TrafficMetrics,
  HostList,
  Range,
  ReportServer,
  HostReport,
  ReportEvent,
  RolloutReport,
  HealthReport,
  TrafficSample,
} from '../../../src/cluster/api/index.ts'
import { summarizeReport } from '../../../src/cluster/api/index.ts'
import { BAD_TEXT, EARLIER_DEPLOYS, erring, NOW_MS, REPORTS } from './reports.ts'

const PAGE = new URL('../../../dist/page.html.br', import.meta.url)
const HOST: HostReport = {
  cpu: 0.31,
  memory: { usedBytes: 3e9, totalBytes: 8e9 },
  disk: { freeBytes: 4e10, totalBytes: 8e10 },
  services: [
    {
      name: 'app',
      pool: 'web',
      port: 3000,
      version: 'shop:2.4.0',
      startedAtMs: NOW_MS - 4_000,
      cpu: 0.12,
      memoryBytes: 9e7,
    },
  ],
}

const HOSTS: HostList = {
  hosts: ['lb-1', 'web-1'].map((name, index) => ({
    name,
    address: `10.0.0.${index + 1}`,
    status: 'alive',
    role: index === 0 ? 'balancer' : 'server',
    version: `1.${index}.0`,
    servers: index,
    ready: index,
    note: '',
  })),
}
const STEPS: Record<Range, readonly [count: number, stepMs: number]> = {
  '10m': [300, 2_000],
  '1h': [360, 10_000],
  '24h': [288, 300_000],
  '7d': [336, 1_800_000],
}
/** A period for which there are no metrics. */
const GAP = { fromMs: NOW_MS - 72 * 3_600_000, untilMs: NOW_MS - 48 * 3_600_000 }

export class ScriptedAgent implements AsyncDisposable {
  /** The method and URL of each action that the dashboard has requested. */
  readonly actions: string[] = []
  /** While this is true, the agent sends no events. */
  isFrozen = false
  /** Sentences that say which requests are missing from the metrics. */
  notes: readonly string[] = []
  /** Replaces the usual lines of a service's log. */
  logLines: readonly string[] | undefined
  /** The progress of a restart. */
  rollout: Pick<RolloutReport, 'state' | 'sentence'> = {
    state: 'running',
    sentence: 'waiting until the old instance can be stopped',
  }
  /** The valid keys. Each role's name serves both as its key and as the code in its login link. */
  readonly keys = new Set(['operator', 'viewer'])
  readonly streams = new Set<ServerResponse>()
  readonly #server = createServer((request, response) => this.#answer(request, response))
  readonly #timer = setInterval(() => this.#tick(), 1000)
  #report: HealthReport
  #nowMs = NOW_MS

  private constructor(report: HealthReport) {
    this.#report = report
  }

  static async start(report: HealthReport): Promise<ScriptedAgent> {
    const scripted = new ScriptedAgent(report)
    await once(scripted.#server.listen(0, '127.0.0.1'), 'listening')
    return scripted
  }

  link(code = 'operator'): string {
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}/#code=${code}`
  }

  show(report: HealthReport): void {
    this.#report = report
    this.send({ event: 'report', data: this.#moment(report, this.#nowMs) })
  }

  send({ event, data }: ReportEvent): void {
    if (this.isFrozen) return
    for (const stream of this.streams)
      stream.write(`event: ${event}\ndata: ${JSON.stringify(data)}\n\n`)
  }

  /** Sends a sample in which every server has these metrics. */
  sendServers(metrics: TrafficMetrics): void {
    this.#nowMs += 1000
    const sample = sampleOf(this.#report, this.#nowMs)
    const servers = Object.fromEntries(Object.keys(sample.servers ?? {}).map(id => [id, metrics]))
    this.send({ event: 'traffic', data: { ...sample, servers } })
  }

  cut(): void {
    for (const stream of this.streams) stream.end()
    this.streams.clear()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    clearInterval(this.#timer)
    this.#server.close().closeAllConnections()
  }

  #tick(): void {
    this.#nowMs += 1000
    this.send({ event: 'traffic', data: sampleOf(this.#report, this.#nowMs) })
  }

  #moment(report: HealthReport, atMs: number) {
    return { atMs, report, traffic: sampleOf(report, atMs) }
  }

  #answer({ method, url = '', headers }: IncomingMessage, response: ServerResponse): unknown {
    const { pathname, searchParams: query } = new URL(url, 'http://agent')
    const json = (body: unknown, status = 200) => response.writeHead(status).end(JSON.stringify(body))
    const key = headers.authorization?.replace('Bearer ', '') ?? ''
    if (pathname === '/')
      return response
        .writeHead(200, { 'content-type': 'text/html', 'content-encoding': 'br' })
        .end(readFileSync(PAGE))
    if (!this.keys.has(key)) return json({ error: 'no key' }, 401)
    switch (pathname) {
      case '/v1/login':
        return json({ key, user: 'anna', role: key })
      case '/v1/stream':
        this.streams.add(response.on('close', () => this.streams.delete(response)))
        return this.show(this.#report)
      case '/v1/report': {
        const atMs = Number(query.get('at') ?? this.#nowMs)
        if (atMs < NOW_MS - 3_000_000) return json({ error: 'unknown' }, 404)
        if (!query.has('at')) return json(this.#moment(this.#report, atMs))
        return json({ atMs, report: atMs < NOW_MS - 154_000 ? REPORTS.well : this.#report })
      }
      case '/v1/application':
        return json(this.#application())
      case '/v1/traffic':
        return json({ seconds: this.#history(600, 1000), hour: this.#history(360, 10_000), totals: {} })
      case '/v1/metric-history':
        return json(this.#metrics(query.get('range') as Range, query.get('pool')))
      case '/v1/failures':
        return json(this.#failures(query.get('range') as Range, query.get('pool')))
      case '/v1/hosts':
        return json(HOSTS)
      case '/v1/status':
        return json({ services: HOST.services })
      case '/v1/host':
        return json(HOST)
      case '/v1/rollout':
        return json(this.rollout)
      case '/v1/logs': {
        const last =
          this.#report === REPORTS.bad ? BAD_TEXT : 'Error: connect ECONNREFUSED 10.0.0.31:5432'
        const all = this.logLines ?? ['listening on 3000', last]
        const lines = all.slice(-Number(query.get('last'))).map(line => ({
          line,
          at: new Date(NOW_MS - 5_000).toISOString(),
        }))
        return query.has('after') ? undefined : json({ lines, next: '1', more: false })
      }
      default:
        this.actions.push(`${method} ${url}`)
        if (method !== 'POST' || pathname !== '/v1/drain' || query.has('force')) return json({})
        return json({ error: 'pool web would have too few servers' }, 409)
    }
  }

  /** Describes the first application. */
  #application(): ApplicationStatus | undefined {
    const { applications: [application] = [], pools, alerts } = this.#report
    if (application === undefined) return undefined
    const replicas = (pools[0]?.servers ?? []).map(({ name: host, state, sentence: note = '' }) => ({
      host,
      state: state === 'out' ? 'backoff' : state,
      note,
    }))
    const { newer = [], active = [] } = application
    return {
      ...application,
      summary: summarizeReport({ ...this.#report, recent: undefined }, application),
      alerts,
      services: [
        { name: 'web', variables: ['DATABASE_URL', 'SESSION_SECRET', 'NODE_ENV'], replicas },
        { name: 'db', variables: ['POSTGRES_PASSWORD'], replicas: replicas.slice(0, 1) },
      ],
      deploys: [newer, active, EARLIER_DEPLOYS].flat(),
    }
  }

  #coverage(range: Range) {
    const [count, stepMs] = STEPS[range]
    return {
      range,
      fromMs: this.#nowMs - count * stepMs,
      untilMs: this.#nowMs,
      missing: [],
      notes: this.notes,
    }
  }

  #metrics(range: Range, pool: string | null): MetricHistory {
    const [count, stepMs] = STEPS[range]
    const coverage = this.#coverage(range)
    const { sinceMs = 0 } = this.#report.alerts[0] ?? {}
    const points = Array.from({ length: count }, (_, index) => coverage.fromMs + index * stepMs)
      .filter(atMs => atMs < GAP.fromMs || atMs >= GAP.untilMs)
      .map(atMs => {
        const { total, pools } = sampleOf(this.#report, atMs)
        const { requests, failed, waiting, times } = pools[pool ?? ''] ?? total
        const isCalm = atMs < sinceMs
        return {
          atMs,
          requests,
          clientErrors: requests / 20,
          failed: isCalm ? 0 : failed,
          waiting: isCalm ? 0 : waiting,
          ...times,
        }
      })
    const failed = this.#failures(range, pool).failed
    return { ...coverage, series: { stepMs, points, requests: 90_000, failed, clientErrors: 4_500 } }
  }

  #failures(range: Range, wanted: string | null): FailureList {
    const requests = this.#report.pools
      .filter(({ name }) => name === (wanted ?? name))
      .flatMap(({ name: pool, servers }) =>
        servers.filter(isErring).flatMap(({ name: server }) =>
          ['/checkout/pay', '/checkout/cart'].map((path, index) => ({
            pool,
            status: 502,
            what: 'the server answered 502',
            method: index === 0 ? 'POST' : 'GET',
            path,
            server,
            count: 700 - 196 * index,
            lastMs: this.#nowMs,
          })),
        ),
      )
    return { ...this.#coverage(range), failed: 602 * requests.length, requests, others: 0 }
  }

  #history(count: number, stepMs: number) {
    return Array.from({ length: count }, (_, index) => {
      const atMs = this.#nowMs - (count - 1 - index) * stepMs
      const isEarlier = this.#report === REPORTS.hurt && atMs < NOW_MS - 20_000
      return { atMs, ...sampleOf(isEarlier ? REPORTS.well : this.#report, atMs).total }
    })
  }
}

function isErring({ note }: ReportServer): boolean {
  return note === erring.note
}

/**
 * Builds a traffic sample in which each ready server gets an equal share of the requests. During an
 * outage in which no request fails, the sample shows requests waiting instead.
 */
function sampleOf({ pools, status }: HealthReport, atMs: number): TrafficSample {
  const rate = 60 + 5 * Math.sin(atMs / 400_000) + 3 * Math.sin(atMs / 7_000) * Math.sin(atMs / 17_000)
  const metrics = (servers: readonly ReportServer[]): TrafficMetrics => {
    const rateOf = (some: readonly ReportServer[]) =>
      Math.round((rate * some.length) / (pools.length > 9 ? 20 : 1))
    const requests = rateOf(servers.filter(({ state }) => state === 'ready'))
    const times = { medianMs: rate / 2.5, p95Ms: rate, responses: 10 * requests, windowMs: 10_000 }
    return {
      requests,
      failed: rateOf(servers.filter(isErring)),
      waiting: 0,
      times: requests > 0 ? times : undefined,
    }
  }
  const all = pools.flatMap(({ servers }) => servers)
  const total = metrics(all)
  // A large site gets very large numbers, to test the layout with the widest values.
  const counts = ({ requests, failed, times }: TrafficMetrics) => ({
    requests: requests * (pools.length > 20 ? 123_456 : 300),
    failed: failed * 300,
    clientErrors: requests * 7,
    times,
  })
  return {
    atMs,
    recent: {
      total: counts(total),
      pools: Object.fromEntries(pools.map(({ name, servers }) => [name, counts(metrics(servers))])),
    },
    total: { ...total, waiting: status === 'outage' && total.failed === 0 ? 893 : 0 },
    pools: Object.fromEntries(pools.map(({ name, servers }) => [name, metrics(servers)])),
    servers: Object.fromEntries(all.map(server => [server.id, metrics([server])])),
    balancers: { 'lb-1': total.requests, 'lb-2': 0 },
  }
}
