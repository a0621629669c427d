/**
 * Checks that a client that blocks all of an application's workers has its requests aborted, and that
 * `muster status` reports the client.
 */
import { once, setMaxListeners } from 'node:events'
import { writeFileSync } from 'node:fs'
import { get } from 'node:http'
import { connect as connectHttp2 } from 'node:http2'
import { connect } from 'node:net'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { curl, STATUS } from '../../support/drivers/site.ts'
import { LONG_TIMEOUT_CHECK, Tier, untilReady } from '../../harness/tier.ts'
import { until } from '../../harness/wait.ts'

/** An application that handles three requests at a time, like gunicorn with three sync workers. */
const APPLICATION = `
import { appendFileSync } from 'node:fs'
import { createServer } from 'node:http'
const large = Buffer.alloc(64 * 2 ** 20)
const backlog = []
let free = 3
function work() {
  if (free === 0 || backlog.length === 0) return
  const [request, response] = backlog.shift()
  if (request.socket.destroyed) return work()
  free--
  if (request.url !== '/') appendFileSync(process.env.SERVER_LEDGER, 'begun\\n')
  response.on('close', () => work(free++))
  request.resume().on('end', () => response.end(request.url === '/large' ? large : ''))
}
createServer((...both) => work(backlog.push(both))).listen(process.env.PORT, process.env.HOST)`

const VISITOR = '127.0.8.1'

/** Each attack opens requests that never finish, and returns a function that closes them. */
const ATTACKS = {
  'uploads over HTTP/2': (host: string, port: number) => {
    const createConnection = () => connect({ host, port, localAddress: VISITOR })
    const session = connectHttp2(`http://${host}`, { createConnection }).on('error', () => undefined)
    const headers = { ':method': 'POST', ':path': '/upload', 'x-forwarded-for': '203.0.113.7' }
    for (let count = 0; count < 60; count++)
      session
        .request(headers)
        .on('error', () => undefined)
        .write(Buffer.alloc(17_000))
    return () => session.destroy()
  },
  downloads: (host: string, port: number) => {
    const sockets = Array.from({ length: 20 }, () => connect({ host, port, localAddress: VISITOR }))
    for (const socket of sockets)
      socket.on('error', () => undefined).write('GET /large HTTP/1.1\r\nHost: a\r\n\r\n')
    return () => sockets.map(socket => socket.destroy())
  },
}

test.concurrent.each([
  ['uploads over HTTP/2', [VISITOR], '203.0.113.7'],
  ['downloads', [], VISITOR],
] as const)(
  "slow %s from one client don't block an application",
  { tags: 'slow' },
  async (kind, trusted_proxies, named) => {
    await using tier = await Tier.open()
    tier.webapp = join(tier.directory, 'app.mjs')
    writeFileSync(tier.webapp, APPLICATION)
    // An aborted download keeps its connection until this timeout expires.
    const extra = { defaults: 'timeout client 20s' }
    const lb = tier.balancer({}, {}, LONG_TIMEOUT_CHECK, { trusted_proxies, extra })
    tier.backend('web-1', 2)
    await untilReady(lb, ['web-1'])
    const attack = () => ({ [Symbol.dispose]: ATTACKS[kind](tier.ip(1), tier.ports.site) })

    using _first = attack()
    await until(() => tier.executed().length >= 3)
    await until(async () => (await curl(...STATUS, tier.site)) === '200 ')
    await until(async () => (await tier.ask(lb, 'status')).includes(`downloads by ${named} blocked`))

    using _second = attack()
    expect(await curl(...STATUS, `${tier.site}?[1-20]`)).toBe('200 '.repeat(20))
  },
)

/**
 * An application that handles one request at a time, for 200 ms each. Each response says how many
 * requests were queued ahead of it.
 */
const SLOW_APPLICATION = `
import { createServer } from 'node:http'
let [queue, length] = [Promise.resolve(), 0]
createServer((request, response) => {
  const before = length++
  queue = queue.then(() => new Promise(done => setTimeout(done, 200))).then(() => response.end(String(before, length--)))
}).listen(process.env.PORT, process.env.HOST)`

test('a bot that floods a slow page only gets a small share of the server, and the status reports it', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  tier.webapp = join(tier.directory, 'app.mjs')
  writeFileSync(tier.webapp, SLOW_APPLICATION)
  const lb = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  tier.backend('web-1', 2)
  await untilReady(lb, ['web-1'])
  const bot = new AbortController()
  using _stop = { [Symbol.dispose]: () => bot.abort() }
  setMaxListeners(0, bot.signal)
  const flood = () =>
    get(tier.site, { localAddress: VISITOR, signal: bot.signal }, page =>
      page.resume().on('end', flood),
    ).on('error', () => undefined)

  for (let count = 0; count < 100; count++) flood()

  await until(async () => (await tier.ask(lb, 'status')).includes(`${VISITOR} had most of the open`))
  await until(async () => Number(await curl(tier.site)) < 20)
  for (let round = 0; round < 3; round++) expect(Number(await curl(tier.site))).toBeLessThan(25)
})

const STREAMING_APPLICATION = `
import { createServer } from 'node:http'
createServer(({ url }, response) => url === '/events' ? response.flushHeaders() : response.end())
  .listen(process.env.PORT, process.env.HOST)`

test('the status counts requests that exceed a default limit as failed, but not those that exceed a rate_limit', async () => {
  await using tier = await Tier.open()
  tier.webapp = join(tier.directory, 'app.mjs')
  writeFileSync(tier.webapp, STREAMING_APPLICATION)
  const web = { check: LONG_TIMEOUT_CHECK, rate_limit: { average: 60, period: '1h' } }
  const lb = tier.balancer({}, {}, {}, { max_connections: 100, pools: { web } })
  tier.backend('web-1', 2)
  await untilReady(lb, ['web-1'])
  await curl('--interface', '127.0.8.2', `${tier.site}?[1-65]`)
  const createConnection = () =>
    connect({ host: tier.ip(1), port: tier.ports.site, localAddress: VISITOR })
  const session = connectHttp2(tier.site, { createConnection })
  using _close = { [Symbol.dispose]: () => session.destroy() }

  for (let count = 0; count < 57; count++)
    await once(session.request({ ':path': '/events' }), 'response')

  await until(async () => /\b7 of \d+ requests failed/.test(await tier.ask(lb, 'status')))
  await until(async () => (await tier.ask(lb, 'status')).includes('client_limits'))
  expect(await tier.ask(lb, 'status')).toMatch(/status: ok.*127\.0\.8\.1 had many/s)
})

/**
 * Holds each `/poll` request open. After `/pause`, it blocks its event loop for 4 s at the worst moment,
 * which is when the agent's next probe arrives. Each page says whether that has happened.
 */
const POLLED_APPLICATION = `
import { createServer } from 'node:http'
let state = 'running'
createServer(({ url }, response) => {
  if (url === '/pause') state = 'waiting'
  if (url === '/' && state === 'waiting') {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 4000)
    state = 'paused'
  }
  if (url !== '/poll') response.end(state)
}).listen(process.env.PORT, process.env.HOST)`

test('an office with 300 long polls is not blamed when the server pauses', async () => {
  await using tier = await Tier.open()
  tier.webapp = join(tier.directory, 'app.mjs')
  writeFileSync(tier.webapp, POLLED_APPLICATION)
  const lb = tier.balancer({}, {}, {}, { pools: { web: { timeouts: { server: '5m' } } } })
  const { web } = tier.services('web-1', 2) as { web: object }
  tier.muster('web-1', 2, {
    cluster: { join: [tier.gossip(1)] },
    services: { web: { ...web, ready: { http: '/ready' } } },
  })
  await untilReady(lb, ['web-1'])
  const office = new AbortController()
  using _stop = { [Symbol.dispose]: () => office.abort() }
  setMaxListeners(0, office.signal)
  const send = (path: string) =>
    get(new URL(path, tier.site), { localAddress: VISITOR, signal: office.signal, agent: false })
  const load = async (path: string) => {
    const [page] = await once(send(path), 'response')
    expect(page.statusCode).toBe(200)
    return await text(page)
  }
  const browse = async (forMs: number) => {
    for (const untilMs = Date.now() + forMs; Date.now() < untilMs; await sleep(50)) await load('/page')
  }
  for (let count = 0; count < 300; count++) send('/poll').on('error', () => undefined)
  await browse(5_000)

  await load('/pause')
  await until(async () => (await load('/page')) === 'paused')
  await browse(8_000)
  expect(await tier.ask(lb, 'status')).not.toContain(VISITOR)
})
