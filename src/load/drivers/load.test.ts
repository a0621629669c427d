import { once } from 'node:events'
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import { constants, createServer as createHttp2Server, type ServerHttp2Stream } from 'node:http2'
import type { AddressInfo } from 'node:net'
import { expect, test, vi } from 'vitest'
import { seededRandom, systemClock } from '../../base/tools/index.ts'
import { listFailureReasons } from '../verdict.ts'
import { startLoad } from './load.ts'
import type { LoadConfig } from './load-config.ts'

const deps = { clock: systemClock, random: seededRandom(7) }
const LONG_TIMEOUT = { timeout: 120_000, interval: 5 }
type Handler = (request: IncomingMessage, response: ServerResponse, nth: number) => void

async function listen(
  handler: Handler,
): Promise<AsyncDisposable & { config: LoadConfig; server: Server }> {
  let nth = 0
  const server = createServer((request, response) => handler(request, response, nth++))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/`
  return {
    server,
    config: {
      url,
      ratePerSecond: 400,
      timeoutMs: LONG_TIMEOUT.timeout,
      serverHeader: 'x-server',
      echo: true,
    },
    async [Symbol.asyncDispose]() {
      server.closeAllConnections()
      await new Promise(done => server.close(done))
    },
  }
}

const idOf = (request: IncomingMessage) =>
  new URL(request.url ?? '/', 'http://x').searchParams.get('id') ?? ''

test('good responses are counted per server, for GETs and POSTs over both new and keep-alive connections', async () => {
  const kinds = new Set<string>()
  await using site = await listen((request, response) => {
    kinds.add(`${request.method} ${request.headers.connection}`)
    response.setHeader('x-server', 'web-1')
    response.end(idOf(request))
  })
  const load = startLoad(site.config, deps)
  await load.waitForResponseFrom('web-1')
  while (load.stats().sent < 60) await load.waitForResponseFrom('web-1')
  const stats = await load.stop()
  expect(stats).toMatchObject({ lost: 0, unknown: 0, inFlight: 0, byServer: { 'web-1': stats.sent } })
  expect([...kinds].sort()).toEqual(['GET close', 'GET keep-alive', 'POST close', 'POST keep-alive'])
})

test('requests that get an error, a wrong response or a broken connection count as lost, with the reason', async () => {
  await using site = await listen((request, response, nth) => {
    response.setHeader('x-server', 'web-1')
    if (nth % 4 === 0) response.writeHead(503).end()
    else if (nth % 4 === 1) response.end('somebody else')
    else if (nth % 4 === 2) request.socket.destroy()
    else response.end(idOf(request))
  })
  const load = startLoad(site.config, deps)
  while (load.stats().good < 10) await load.waitForResponseFrom('web-1')
  const stats = await load.stop()
  expect(stats.good + stats.lost).toBe(stats.sent)
  const seen = new Set(stats.failures.map(failure => failure.what))
  expect([...seen].sort()).toEqual(['ECONNRESET', 'response to another request', 'status 503'])
})

test('a POST whose connection is refused during a kill counts as lost, because it cannot have run', async () => {
  const site = await listen(() => {})
  await site[Symbol.asyncDispose]()
  const load = startLoad({ ...site.config, rates: { post: 400 } }, deps)
  load.recordKillStart()
  while (load.stats().lost < 5) await new Promise(resolve => setImmediate(resolve))
  const stats = await load.stop()
  expect(stats).toMatchObject({ unknown: 0, good: 0, lost: stats.sent })
})

test('a POST that times out counts as lost, or as unknown if its server was being killed', async () => {
  await using site = await listen(() => {})
  const load = startLoad({ ...site.config, rates: { post: 400 }, timeoutMs: 50 }, deps)
  while (load.stats().lost < 3) await new Promise(resolve => setImmediate(resolve))
  load.recordKillStart()
  while (load.stats().unknown < 3) await new Promise(resolve => setImmediate(resolve))
  load.recordKillEnd()
  const stats = await load.stop()
  expect(stats.unknown).toBeLessThanOrEqual(stats.postsAtKills)
  expect(stats.failures[0]?.what).toBe('no response in time')
})

test('untilNotServed resolves once a server stops responding, and an aborted wait throws', async () => {
  let name = 'web-1'
  await using site = await listen((request, response) => {
    response.setHeader('x-server', name)
    response.end(idOf(request))
  })
  const load = startLoad(site.config, deps)
  await load.waitForResponseFrom('web-1')
  name = 'web-2'
  await load.waitUntilServerQuiet('web-1', { quietMs: 30 })
  await expect(load.waitForResponseFrom('web-1', AbortSignal.timeout(20))).rejects.toThrow()
  await load[Symbol.asyncDispose]()
  expect(load.stats().inFlight).toBe(0)
})

test('a browser retries a POST whose keep-alive connection closes without a response, and the ledger shows the duplicate', async () => {
  const executed: string[] = []
  const used = new WeakSet<object>()
  await using site = await listen((request, response) => {
    executed.push(idOf(request))
    if (used.has(request.socket)) return void request.socket.destroy()
    used.add(request.socket)
    response.setHeader('x-server', 'web-1').end(idOf(request))
  })
  const load = startLoad({ ...site.config, rates: { browser: 100 } }, deps)
  while (executed.length === new Set(executed).size) await load.waitForResponseFrom('web-1')
  expect(await load.stop()).toMatchObject({ lost: 0 })
  expect(load.reconcileWithLedgers(executed).doubled).toHaveLength(
    executed.length - new Set(executed).size,
  )
})

test('requests that the load generator cannot send do not count as lost, but the run then proves nothing', async () => {
  const held: (() => void)[] = []
  await using site = await listen((request, response) => held.push(() => response.end(idOf(request))))
  const load = startLoad({ ...site.config, inFlightMax: 5 }, deps)
  await vi.waitUntil(() => held.length === 5 && load.stats().unsent > 0, LONG_TIMEOUT)
  const stopped = load.stop()
  for (const answer of held) answer()
  const stats = await stopped
  expect(stats).toMatchObject({ sent: 5, good: 5, lost: 0, failures: [] })
  expect(listFailureReasons(stats)).toEqual([expect.stringMatching(/could not be sent.* --rate/)])
})

test('requests sent to a site that stops responding count as lost, even if other requests could not be sent', async () => {
  await using site = await listen(() => {})
  const load = startLoad({ ...site.config, inFlightMax: 5, timeoutMs: 200 }, deps)
  await vi.waitUntil(() => load.stats().unsent > 0, LONG_TIMEOUT)
  const stats = await load.stop()
  expect(listFailureReasons(stats)).toContain(`${stats.sent} requests were lost`)
})

test('over HTTP/2, a refused request is sent again, and one whose response is reset counts as lost', async () => {
  const seen = new Map<string, number>()
  const sizes = new Set<number>()
  let answered = 0
  const server = createHttp2Server().on('stream', (stream: ServerHttp2Stream, headers) => {
    const id = String(headers['x-ledger-id'])
    seen.set(id, (seen.get(id) ?? 0) + 1)
    stream.on('error', () => undefined)
    if (seen.get(id) === 1) return stream.close(constants.NGHTTP2_REFUSED_STREAM)
    sizes.add(Number(headers['content-length']))
    stream.resume().on('end', () => {
      stream.respond({ 'x-server': 'web-1' })
      if (++answered % 5 > 0) stream.end(id)
      else stream.write(id, () => stream.destroy(new Error('crash')))
    })
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/`
  const config = { url, rates: { http2: 100 }, timeoutMs: LONG_TIMEOUT.timeout, echo: true }
  const load = startLoad(config, deps)
  await vi.waitUntil(() => load.stats().good > 10 && load.stats().lost > 0, LONG_TIMEOUT)
  const stats = await load.stop()
  await server[Symbol.asyncDispose]()
  expect(new Set(seen.values())).toEqual(new Set([2]))
  expect(sizes).toEqual(new Set([0, 32_768]))
  expect(stats.good + stats.lost).toBe(stats.sent)
  expect(new Set(stats.failures.map(({ what }) => what))).toEqual(
    new Set([expect.stringContaining('NGHTTP2_INTERNAL_ERROR')]),
  )
})
