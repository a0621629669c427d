import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, test, vi } from 'vitest'
import { type WebSocket, WebSocketServer } from 'ws'
import { seededRandom, systemClock } from '../../base/tools/index.ts'
import { startLoad } from './load.ts'

type Echo = (socket: WebSocket, text: string, nth: number) => void

/**
 * Starts a server whose WebSocket messages are handled by `echo`, and sends it 400 messages per second.
 */
async function listen(echo: Echo, more: { socketLifeMs?: number; timeoutMs?: number } = {}) {
  const server = createServer((_request, response) => response.writeHead(404).end())
  const sockets = new WebSocketServer({ server, path: '/ws' })
  let nth = 0
  let opened = 0
  sockets.on('headers', headers => headers.push('x-server: web-1'))
  sockets.on('connection', socket => {
    opened++
    socket.on('message', data => echo(socket, String(data as Buffer), nth++))
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/`
  const config = { url, rates: { websocket: 400 }, serverHeader: 'x-server', ...more }
  const load = startLoad(config, { clock: systemClock, random: seededRandom(3) })
  return {
    load,
    opened: () => opened,
    async [Symbol.asyncDispose]() {
      await load[Symbol.asyncDispose]()
      for (const socket of sockets.clients) socket.terminate()
      server.closeAllConnections()
      await new Promise(done => server.close(done))
    },
  }
}

/** A short timeout, so that the test does not wait long for missing echoes. */
const QUICK = { timeoutMs: 400 }
const LONG_TIMEOUT = { timeout: 120_000, interval: 5 }

test('no message is lost when connections are replaced at the end of their planned lifetime', async () => {
  await using site = await listen((socket, text) => socket.send(text), { socketLifeMs: 100 })
  await vi.waitUntil(() => site.opened() > 100, LONG_TIMEOUT)
  const stats = await site.load.stop()
  expect(stats).toMatchObject({ lost: 0, doubled: 0, unknown: 0, inFlight: 0, good: stats.sent })
  expect(stats.byServer['web-1']).toBe(stats.sent)
})

test('a broken connection counts as a loss, even if no message was waiting for its echo', async () => {
  await using site = await listen((socket, text, nth) => {
    if (nth % 50 === 49) socket.terminate()
    else
      socket.send(text, () => {
        if (nth % 50 === 10) socket.close(1001)
      })
  })
  await vi.waitUntil(() => site.load.stats().lost > 5, LONG_TIMEOUT)
  const stats = await site.load.stop()
  expect(stats.good + stats.lost).toBe(stats.sent)
  expect(stats.failures[0]?.what).toMatch(/^cut after \d+\.\d s/)
})

test('a message that is echoed twice counts as doubled', async () => {
  await using site = await listen((socket, text, nth) => {
    for (let i = nth % 20 === 7 ? 0 : 1; i < 2; i++) socket.send(text)
  })
  await vi.waitUntil(() => site.load.stats().doubled > 3, LONG_TIMEOUT)
  expect((await site.load.stop()).lost).toBe(0)
})

test('a message without an echo counts as lost when it times out or a later echo arrives', async () => {
  await using site = await listen((socket, text, nth) => {
    if (nth % 20 !== 7) socket.send(text)
  }, QUICK)
  await vi.waitUntil(() => site.load.stats().lost > 3, LONG_TIMEOUT)
  const stats = await site.load.stop()
  // Ignores connections that were slow to open.
  const messages = stats.failures.filter(({ how }) => how === 'WebSocket')
  const seen = new Set(messages.map(({ what }) => what))
  expect(
    [...seen].filter(what => !['a later message was echoed first', 'no echo in time'].includes(what)),
  ).toEqual([])
})

test('a message whose echo arrives out of order is lost', async () => {
  await using site = await listen((socket, text, nth) => {
    if (nth % 37 < 36) socket.send(text)
    else socket.once('message', () => setImmediate(() => socket.send(text)))
  })
  await vi.waitUntil(() => site.load.stats().lost > 2, LONG_TIMEOUT)
  const stats = site.load.stats()
  expect(stats.failures[0]).toMatchObject({
    what: 'a later message was echoed first',
    kind: 'websocket',
  })
})

test("messages on a broken connection count as unknown only if that connection's server was being killed", async () => {
  const open = new Set<WebSocket>()
  await using site = await listen((socket, text) => {
    open.add(socket)
    socket.send(text)
  })
  await vi.waitUntil(() => open.size >= 40, LONG_TIMEOUT)
  site.load.recordKillStart('web-2')
  for (const socket of open) socket.terminate()
  open.clear()
  await vi.waitUntil(() => site.load.stats().lost >= 40, LONG_TIMEOUT)
  site.load.recordKillEnd('web-2')
  await vi.waitUntil(() => open.size >= 40, LONG_TIMEOUT)
  const before = site.load.stats()
  site.load.recordKillStart('web-1')
  for (const socket of open) socket.terminate()
  site.load.recordKillEnd('web-1')
  await vi.waitUntil(() => site.load.stats().unknown >= 40, LONG_TIMEOUT)
  const stats = await site.load.stop()
  expect(stats.lost).toBe(before.lost)
  expect(before.unknown).toBe(0)
  expect(stats.unknown).toBeLessThanOrEqual(stats.atKills)
})

test('if a server does not support WebSockets, every message is lost with the HTTP status as the reason', async () => {
  const server = createServer((_request, response) => response.writeHead(404).end())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/`
  await using load = startLoad(
    { url, rates: { websocket: 20 } },
    { clock: systemClock, random: seededRandom(3) },
  )
  await vi.waitUntil(() => load.stats().lost > 10, LONG_TIMEOUT)
  const stats = await load.stop()
  expect(stats).toMatchObject({ lost: stats.sent, unsent: 0 })
  expect(new Set(stats.failures.map(({ what }) => what))).toEqual(new Set(['status 404']))
  server.close()
})
