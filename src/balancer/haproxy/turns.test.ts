/**
 * Tests that a single client can't occupy all of an application's workers, and that these limits don't
 * affect many ordinary users who share an IP address.
 */
// @module-tag system
import { once } from 'node:events'
import { request, type ServerResponse } from 'node:http'
import { connect as connectHttp2 } from 'node:http2'
import { connect } from 'node:net'
import { afterEach, expect, test } from 'vitest'
import { endAll, endings } from '../../../test/support/drivers/haproxy-rig.ts'
import { curl, serversWith, SITE_IP, siteWith, STATUS } from '../../../test/support/drivers/site.ts'
import { until } from '../../../test/harness/wait.ts'
import { systemClock } from '../../base/tools/index.ts'
import { LIMITED_TABLE, socketPaths, TURNS_TABLE } from './config/config.ts'
import { limitBlockingClients } from './drivers/blocking-clients.ts'
import { type RuntimeSession, withSession } from './drivers/runtime-socket.ts'
import { parseSessions } from './runtime/statistics.ts'

afterEach(endAll)

const OTHER = [...STATUS, '--interface', '127.0.8.2']
const PATIENT = { outliers: false, timeouts: { server: '10m' } }

/**
 * Starts a site whose server responds to `/` once it has read the request body. All other requests stay
 * open, and their responses are collected in `held`.
 */
async function siteThatHolds(given: Parameters<typeof siteWith>[1] = {}) {
  const held: ServerResponse[] = []
  const servers = await serversWith(1, (incoming, response) => {
    incoming.resume()
    if (incoming.url === '/') incoming.on('end', () => response.end())
    else held.push(response)
  })
  const site = await siteWith(servers, { pools: { web: PATIENT }, ...given })
  const openCount = async () =>
    (await site.balancer.readCounters()).reduce((sum, { open }) => sum + open, 0)
  /** Waits until HAProxy has at least `count` open requests. */
  const untilOpen = (count: number) => until(async () => (await openCount()) >= count)
  const ask = <T>(use: (haproxy: RuntimeSession) => Promise<T>) =>
    withSession(socketPaths(site.config), { clock: systemClock, timeoutMs: 60_000 }, use)
  const command = (line: string) => ask(haproxy => haproxy.command(line))
  /**
   * Waits for `slowCount` sessions with a slow client, then limits those clients as the agent does when
   * servers stop responding.
   */
  const limitAt = async (slowCount: number, proxies: readonly string[] = []) => {
    const sessions = async () => parseSessions(await command('show sess'))
    await until(async () => (await sessions()).filter(each => each.waitsForClient).length >= slowCount)
    const silent = new Set((await sessions()).map(({ server }) => server))
    return ask(haproxy => limitBlockingClients(haproxy, silent, proxies))
  }
  return { held, openCount, untilOpen, command, limitAt, ...site }
}

function send(port: number, path: string, headers: object = {}, method = 'GET') {
  const sent = request({ host: SITE_IP, port, path, method, agent: false, headers: { ...headers } })
  endings.push(async () => sent.destroy())
  return sent.on('error', () => undefined)
}

/** Starts `count` large downloads whose responses the client never reads. */
async function stallDownloads(
  site: { port: number; held: ServerResponse[] },
  count: number,
  headers = {},
) {
  for (let sent = 0; sent < count; sent++)
    send(site.port, '/large', headers)
      .on('response', response => response.on('error', () => undefined))
      .end()
  const downloads = () => site.held.filter(({ req }) => req.url === '/large')
  await until(() => downloads().length === count)
  for (const response of downloads()) response.end(Buffer.alloc(32 * 2 ** 20))
}

function http2Session(url: string) {
  const session = connectHttp2(url, { rejectUnauthorized: false })
  endings.push(async () => session.destroy())
  return session
}

test('an upload does not reach the application while its first kilobytes trickle in', async () => {
  const site = await siteThatHolds()
  const session = http2Session(site.https)
  for (const headers of [{ 'content-length': 20_000 }, {}]) {
    send(site.port, '/upload', headers, 'POST').write('x')
    const stream = session.request({ ':method': 'POST', ':path': '/upload', ...headers })
    stream.on('error', () => undefined).write('x')
  }
  await site.untilOpen(4)
  expect(await curl(...OTHER, site.http)).toBe('200 ')
  expect(site.held.length).toBe(0)
})

test.each([[[]], [['127.0.0.0/8']]])(
  'a client gets 8 unfinished uploads to a server at a time, and the rest follow later (trusted proxies: %j)',
  async trusted_proxies => {
    const site = await siteThatHolds({ trusted_proxies })
    const from = (visitor: string) => ({ 'content-length': 40_000, 'x-forwarded-for': visitor })
    const uploads = Array.from({ length: 30 }, () =>
      send(site.port, '/up', from('203.0.113.1'), 'POST'),
    )
    const responses = uploads.map(upload => once(upload, 'response'))
    for (const upload of uploads) upload.write(Buffer.alloc(20_000))
    await site.untilOpen(30)
    await until(() => site.held.length >= 8)
    const other = ['-H', 'X-Forwarded-For: 203.0.113.2', '--data', 'x'.repeat(20_000)]
    expect(await curl(...OTHER, ...other, site.http)).toBe('200 ')
    // Can exceed 8, because two threads can each admit an upload at the same moment.
    expect(site.held.length).toBeLessThan(12)

    for (const upload of uploads) upload.end(Buffer.alloc(20_000))
    await until(() => site.held.map(response => response.end()).length === 30)
    expect((await Promise.all(responses)).map(([{ statusCode }]) => statusCode)).toEqual(
      Array(30).fill(200),
    )
  },
)

test('an upload still counts toward the limit when it has a large header that HAProxy deletes', async () => {
  const site = await siteThatHolds()
  const headers = { 'content-length': 900_000, 'x-forwarded-pad': 'x'.repeat(6_000) }
  for (let count = 0; count < 30; count++)
    send(site.port, '/up', headers, 'POST').write(Buffer.alloc(10_000))
  await site.untilOpen(30)
  await until(() => site.held.length >= 8)
  expect(await curl(...OTHER, site.http)).toBe('200 ')
  expect(site.held.length).toBeLessThan(12)
  expect(await site.limitAt(8)).toEqual([{ pool: 'web', address: '127.0.0.1' }])
})

test("a WebSocket over HTTP/2 and a fully sent form don't count as uploads", async () => {
  const site = await siteThatHolds()
  const session = http2Session(site.https)
  await once(session, 'remoteSettings')
  session
    .request({ ':method': 'CONNECT', ':protocol': 'websocket', ':path': '/socket' })
    .on('error', () => undefined)
  session
    .request({ ':method': 'POST', ':path': '/form' })
    .on('error', () => undefined)
    .end('a=1')
  await until(() => site.held.length === 2)
  expect(await site.command(`show table ${TURNS_TABLE}`)).toMatch(/@web .*conn_cur=2/)
})

test("a client's slow uploads and slow downloads count toward the same limit", async () => {
  const site = await siteThatHolds()
  send(site.port, '/up', { 'content-length': 900_000 }, 'POST').write(Buffer.alloc(20_000))
  await stallDownloads(site, 1)
  expect(await site.limitAt(2)).toEqual([{ pool: 'web', address: '127.0.0.1' }])
})

test("behind a proxy, slow downloads are aborted, and another client with more open requests isn't limited", async () => {
  const trusted_proxies = ['127.0.0.0/8']
  const site = await siteThatHolds({ trusted_proxies })
  await stallDownloads(site, 3, { 'x-forwarded-for': '203.0.113.1' })
  for (let count = 0; count < 6; count++)
    send(site.port, '/page', { 'x-forwarded-for': '203.0.113.2' }).end()
  await until(() => site.held.length === 9)
  expect(await site.limitAt(3, trusted_proxies)).toEqual([{ pool: 'web', address: undefined }])
  expect(await site.command(`show table ${LIMITED_TABLE}`)).not.toContain('key=')
})

test('a limited client can have one open request in addition to its event stream', async () => {
  const site = await siteThatHolds()
  const stream = send(site.port, '/events').end()
  await until(() => site.held.length === 1)
  site.held[0]?.writeHead(200, { 'content-type': 'text/event-stream' }).flushHeaders()
  await once(stream, 'response')
  await site.command(`set table ${LIMITED_TABLE} key 127.0.0.1@web data.gpt0 1`)
  expect(await curl(...STATUS, '--max-time', '20', site.http)).toBe('200 ')
  await stallDownloads(site, 1)
  expect(await curl(...STATUS, '--max-time', '1', site.http)).toBe('000 ')
})

test('a browser can upload 30 photos at once over HTTP/2', async () => {
  const site = await siteThatHolds()
  const session = http2Session(site.https)
  const statuses = Array.from({ length: 30 }, async () => {
    const stream = session.request({ ':method': 'POST', 'content-length': 300_000 })
    return (await once(stream.end(Buffer.alloc(300_000)), 'response'))[0][':status']
  })
  expect(await Promise.all(statuses)).toEqual(Array(30).fill(200))
})

test('a client cannot start hundreds of requests by repeatedly canceling them', async () => {
  const site = await siteThatHolds()
  const session = http2Session(site.https)
  for (let round = 0; round < 10; round++) {
    const streams = Array.from({ length: 50 }, () => session.request({ ':path': '/slow' }))
    await site.untilOpen(50)
    for (const stream of streams) stream.on('error', () => undefined).close(8)
    await until(() => site.requests().length === 50 * (round + 1))
  }
  expect(await curl(...OTHER, site.http)).toBe('200 ')
  expect(site.held.length).toBeLessThan(150)
})

test('a request that times out while waiting for its turn gets a 429', async () => {
  const site = await siteThatHolds({ pools: { web: { outliers: false, timeouts: { server: '1s' } } } })
  const responses = Array.from({ length: 100 }, () => once(send(site.port, '/slow').end(), 'response'))
  const statuses = (await Promise.all(responses)).map(([{ statusCode }]) => statusCode)
  expect(new Set(statuses)).toEqual(new Set([429, 504]))
})

test("with client_limits off, all of a client's uploads reach the server", async () => {
  const site = await siteThatHolds({ pools: { web: { ...PATIENT, client_limits: false } } })
  for (let count = 0; count < 60; count++)
    send(site.port, '/up', { 'content-length': 40_000 }, 'POST').write(Buffer.alloc(20_000))
  await until(() => site.held.length === 60)
})

/**
 * Passes a traffic sample to the load balancer, as the agent does every second. This makes the load
 * balancer probe the server.
 */
function sample({ balancer }: Awaited<ReturnType<typeof siteThatHolds>>): true {
  balancer.addTrafficSample({
    spanMs: 1_000,
    servers: [],
    pools: new Map([['web', { queued: 0, open: 1 }]]),
  })
  return true
}

test('a server that responds to probes gets all requests from one IP address, except very slow uploads', async () => {
  const site = await siteThatHolds()
  const upload = (path: string, localAddress: string, length: number, sent: number) =>
    request(site.http + path, {
      localAddress,
      method: 'POST',
      agent: false,
      headers: { 'content-length': length },
    })
      .on('error', () => undefined)
      .write(Buffer.alloc(sent))
  for (let count = 0; count < 30; count++) {
    upload('/trickle', '127.0.8.3', 900_000, 20_000)
    upload('/chat', '127.0.8.4', 20_000, 20_000)
    upload('/photo', '127.0.8.5', 9_000_000, 3_000_000)
  }
  for (let count = 0; count < 300; count++) send(site.port, '/poll').end()
  await until(
    () => sample(site) && site.held.filter(({ req }) => req.url !== '/trickle').length === 360,
  )
  expect(site.held.length - 360).toBeLessThan(12)
})

test('the limit on a client that flooded a pool is lifted once the probes are fast again', async () => {
  const site = await siteThatHolds()
  await site.command(`set table ${LIMITED_TABLE} key 127.0.0.1@web data.gpt0 2`)
  for (let count = 0; count < 150; count++) send(site.port, '/poll').end()
  await until(() => sample(site) && site.held.length === 150)
})

test('an office with 300 WebSockets and 300 long polls behind one IP address can still load pages', async () => {
  const site = await siteThatHolds()
  const upgrade = {
    connection: 'upgrade',
    upgrade: 'websocket',
    'sec-websocket-key': 'dGhlIHNhbXBsZSBub25jZQ==', // The example key from RFC 6455.
    'sec-websocket-accept': 's3pPLMBiTxaQ9kYGzzhZRbK+xOo=',
  }
  for (let count = 0; count < 300; count++)
    send(site.port, '/socket', upgrade)
      .on('upgrade', () => undefined)
      .end()
  await until(() => {
    for (const response of site.held)
      if (!response.headersSent) response.writeHead(101, upgrade).flushHeaders()
    return site.held.length === 300
  })
  for (let count = 0; count < 300; count++) send(site.port, '/poll').end()
  await site.untilOpen(600)
  const getsPage = async () => (await curl(...STATUS, '--max-time', '1', site.http)) === '200 '
  await until(async () => (await getsPage()) && site.held.length === 600)
})

test("a client with many open requests lets other clients go first in a pool's queue", async () => {
  const site = await siteThatHolds({ pools: { web: { ...PATIENT, max_connections: 1 } } })
  for (let count = 0; count < 25; count++) send(site.port, '/slow').end()
  const other = once(
    request(`${site.http}/other`, { localAddress: '127.0.8.2', agent: false }).end(),
    'response',
  )
  await site.untilOpen(26)
  await until(() => site.held.map(response => response.end()).length === 26)
  expect((await other)[0]).toMatchObject({ statusCode: 200 })
  expect(site.held.findIndex(({ req }) => req.url === '/other')).toBeLessThan(12)
})

test("an IP address that reaches its connection limit doesn't lock other clients out of the pool", async () => {
  const site = await siteThatHolds({ max_connections: 100, pools: { web: PATIENT, other: {} } })
  // The limit is 80 connections. HAProxy may refuse a connection earlier, because with several threads
  // its count can briefly be too high.
  let isRefused = false
  for (let count = 1; !isRefused; count++) {
    send(site.port, '/', { 'content-length': 100 })
      .on('error', () => (isRefused = true))
      .write('x')
    await until(async () => isRefused || (await site.openCount()) === count)
  }
  expect(await site.openCount()).toBeGreaterThan(70)
  expect(await curl(...OTHER, site.http)).toBe('200 ')
})

test('a client behind a proxy cannot fill HAProxy with unfinished forms that max_request_body has to wait for', async () => {
  const site = await siteThatHolds({
    max_connections: 100,
    trusted_proxies: ['127.0.0.1'],
    pools: { web: { ...PATIENT, max_request_body: '1MB' }, other: {} },
  })
  const headers = { 'content-length': 100, 'x-forwarded-for': '203.0.113.1' }
  const sendForm = () => send(site.port, '/', headers, 'POST').on('response', page => page.resume())
  for (let count = 0; count < 50; count++) sendForm().write('x')
  await site.untilOpen(50)
  const last = sendForm()
  last.write('x')
  expect((await once(last, 'response'))[0]).toMatchObject({ statusCode: 429 })
})

test('hanging requests in one pool cannot use up the connections that another pool needs', async () => {
  const site = await siteThatHolds({
    max_connections: 100,
    frontends: { www: { routes: [{ host: 'other.test', pool: 'other' }] } },
    pools: { web: PATIENT, other: { hold: { time: '0s' } } },
  })
  let refused = 0
  for (let count = 1; count <= 120; count++) {
    const socket = connect({ host: SITE_IP, port: site.port, localAddress: `127.0.7.${count}` })
    endings.push(async () => socket.destroy())
    socket
      .on('error', () => undefined)
      .on('close', () => refused++)
      .resume()
    socket.write('GET /hang HTTP/1.1\r\nHost: a\r\n\r\n')
    await until(() => site.held.length + refused === count)
  }
  expect(await curl('-H', 'Host: other.test', site.http)).toBe('No server is available.\n')
})
