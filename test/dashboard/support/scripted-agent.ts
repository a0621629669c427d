/** Serves the built page, and answers it as an agent would, with a report that a test has written. */
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import type {
  Figures,
  HostReport,
  ReportEvent,
  HealthReport,
  TrafficSample,
} from '../../../src/api/index.ts'
import { BAD_TEXT, NOW_MS, REPORTS } from './reports.ts'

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

export class ScriptedAgent implements AsyncDisposable {
  /** Method and address of each action that the page has asked for. */
  readonly actions: string[] = []
  /** A frozen agent sends nothing. */
  isFrozen = false
  /** The code of a link is the role, and the key is the role, too. */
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
        return json(this.#moment(atMs < NOW_MS - 154_000 ? REPORTS.well : this.#report, atMs))
      }
      case '/v1/traffic':
        return json({ seconds: this.#history(600, 1000), hour: this.#history(360, 10_000), totals: {} })
      case '/v1/host':
        return json(HOST)
      case '/v1/logs': {
        const last =
          this.#report === REPORTS.bad ? BAD_TEXT : 'Error: connect ECONNREFUSED 10.0.0.31:5432'
        const lines = ['listening on 3000', last].map(line => ({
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

  #history(count: number, stepMs: number) {
    return Array.from({ length: count }, (_, index) => {
      const atMs = this.#nowMs - (count - 1 - index) * stepMs
      const isEarlier = this.#report === REPORTS.hurt && atMs < NOW_MS - 20_000
      return { atMs, ...sampleOf(isEarlier ? REPORTS.well : this.#report, atMs).total }
    })
  }
}

/** Each server that is ready gets a share. Requests wait if users are harmed. */
function sampleOf({ pools, verdict }: HealthReport, atMs: number): TrafficSample {
  const rate = 60 + 5 * Math.sin(atMs / 400_000) + 3 * Math.sin(atMs / 7_000) * Math.sin(atMs / 17_000)
  const figures = (servers: readonly { state: string }[]): Figures => {
    const requests = Math.round(rate * servers.filter(({ state }) => state === 'ready').length)
    return { requests, failed: 0, waiting: 0, answerMs: requests > 0 ? rate / 2.5 : undefined }
  }
  const all = pools.flatMap(({ servers }) => servers)
  return {
    atMs,
    total: { ...figures(all), waiting: verdict.harm === 'users' ? 893 : 0 },
    pools: Object.fromEntries(pools.map(({ name, servers }) => [name, figures(servers)])),
    servers: Object.fromEntries(all.map(server => [server.id, figures([server])])),
    balancers: { 'lb-2': 0 },
  }
}
