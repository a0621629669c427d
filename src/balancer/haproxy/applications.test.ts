/**
 * Checks that ordinary web applications work with the built-in template, including event streams, slow
 * forms, gRPC and custom error pages.
 */
// @module-tag system
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { request } from 'node:http'
import { connect, createServer, type ServerHttp2Stream } from 'node:http2'
import { join } from 'node:path'
import { afterEach, expect, test } from 'vitest'
import { endAll, endings, freshPort } from '../../../test/support/drivers/haproxy-rig.ts'
import {
  curl,
  serversWith,
  siteWith,
  STATUS,
  temporaryDirectory,
} from '../../../test/support/drivers/site.ts'
import { until } from '../../../test/harness/wait.ts'

afterEach(endAll)

test('an event stream may be idle for longer than timeouts.server', async () => {
  let sendEvent: (() => void) | undefined
  const servers = await serversWith(1, ({ url }, response) => {
    if (url === '/slow') return
    response.writeHead(200, { 'content-type': 'text/event-stream' }).write('data: 1\n\n')
    sendEvent = () => response.end('data: 2\n\n')
  })
  const site = await siteWith(servers, { pools: { web: { timeouts: { server: '1s' } } } })
  const events = curl('-H', 'Accept: text/event-stream', site.https)
  await until(() => sendEvent !== undefined)
  // This timeout shows that `timeouts.server` has elapsed.
  expect(await curl(...STATUS, `${site.http}/slow`)).toBe('504 ')
  sendEvent?.()
  expect(await events).toBe('data: 1\n\ndata: 2\n\n')
})

test.each([10, 50_000])(
  'an event stream in response to a POST with %i bytes of JSON may also be idle for longer than timeouts.server',
  async size => {
    let sendEvent: (() => void) | undefined
    const servers = await serversWith(1, (incoming, response) => {
      if (incoming.resume().url === '/slow') return
      if (incoming.url === '/junk') return void incoming.socket.write('no HTTP\r\n\r\n')
      response.writeHead(200, { 'content-type': 'text/event-stream' }).write('data: 1\n\n')
      sendEvent = () => response.end('data: 2\n\n')
    })
    const site = await siteWith(servers, { pools: { web: { timeouts: { server: '1s' } } } })
    const events = curl('--json', JSON.stringify('x'.repeat(size)), site.https)
    await until(() => sendEvent !== undefined)
    for (let i = 0; i < 2; i++)
      expect(await curl(...STATUS, '--json', '1', `${site.http}/slow`)).toBe('504 ')
    sendEvent?.()
    expect(await events).toBe('data: 1\n\ndata: 2\n\n')
    expect(await curl(...STATUS, '--json', '1', `${site.http}/junk`)).toBe('502 ')
    await until(() => site.requests().length === 4)
    expect(site.requests()[0]).toMatchObject({ ending: 'sH', isStalledUpload: false })
  },
)

test('a form from a slow client reaches the application only once the client has sent all of it', async () => {
  const seen: string[] = []
  const servers = await serversWith(1, ({ url = '' }, response) => response.end(String(seen.push(url))))
  const site = await siteWith(servers)
  const form = request(`${site.http}/form`, { method: 'POST', headers: { 'content-length': 4 } })
  await new Promise(resolve => form.write('a=', resolve))
  await curl(`${site.http}/page`)
  await once(form.end('12'), 'response')
  expect(seen).toEqual(['/page', '/form'])
})

test('each POST gets its own server connection, and an early response to an upload reaches the client', async () => {
  const ports = new Set<number | undefined>()
  const servers = await serversWith(1, ({ socket, url }, response) => {
    ports.add(socket.remotePort)
    response.writeHead(url === '/upload' ? 413 : 200).end()
  })
  const site = await siteWith(servers)
  await curl('--data', 'x', `${site.http}/[1-5]`, `${site.https}/[1-5]`)
  expect(ports.size).toBe(10)
  const file = join(temporaryDirectory(), 'upload')
  writeFileSync(file, Buffer.alloc(5_000_000))
  for (let i = 0; i < 20; i++)
    expect(
      await curl(...STATUS, '-H', 'Expect:', '--data-binary', `@${file}`, `${site.http}/upload`),
    ).toBe('413 ')
})

test('with protocol h2, a gRPC stream waits for a server, works in both directions, and ends with trailers', async () => {
  const ip = '127.0.21.2'
  const port = freshPort()
  const grpc = createServer().on('stream', (stream: ServerHttp2Stream) => {
    stream.on('error', () => undefined).respond({ ':status': 200 }, { waitForTrailers: true })
    stream.on('wantTrailers', () => stream.sendTrailers({ 'grpc-status': '0' })).pipe(stream)
  })
  await once(grpc.listen(port, ip), 'listening')
  endings.push(async () => grpc.close())
  const web = { protocol: 'h2', hold: { time: '1m' }, timeouts: { server: '2m' } } as const
  const site = await siteWith([], { pools: { web } })
  const session = connect(site.http)
  endings.push(async () => session.destroy())
  const call = session.request({
    ':method': 'POST',
    'content-type': 'application/grpc',
    te: 'trailers',
  })
  await new Promise(resolve => call.write('ping', resolve))
  const server = { pool: 'web', name: 'web-1', host: 'web-1', ip, port, weight: 1 }
  await site.setServers([{ ...server, state: 'ready', liveness: 'alive' }])
  expect(String(await once(call, 'data'))).toBe('ping')
  expect((await once(call.end(), 'trailers'))[0]).toMatchObject({ 'grpc-status': '0' })
})

test('clients get the page from `error_page` or `errorfile` when no server becomes available', async () => {
  const [page, errorfile] = ['sorry.html', '503.http'].map(name => join(temporaryDirectory(), name))
  writeFileSync(page ?? '', '<h1>Back soon</h1>')
  writeFileSync(errorfile ?? '', 'HTTP/1.0 503 Service Unavailable\r\n\r\nClosed')
  const hold = { time: '100ms' }
  const site = await siteWith([], {
    frontends: { www: { routes: [{ path: '/other', pool: 'other' }] } },
    pools: { web: { hold, error_page: page }, other: { hold } },
    extra: { defaults: `errorfile 503 ${errorfile}` },
  })
  const shown = ['--write-out', ' %{http_code} %{content_type}']
  for (const options of [[], ['--data', 'x'.repeat(20_000)]])
    expect(await curl(...shown, ...options, site.http)).toBe(
      '<h1>Back soon</h1> 503 text/html; charset=utf-8',
    )
  expect(await curl(...shown, `${site.http}/other`)).toBe('Closed 503 ')
})

test('requests are not held if an operator has drained all servers of the pool', async () => {
  const [server] = await serversWith(1, (_, response) => response.end())
  if (server === undefined) throw new Error('no server')
  const site = await siteWith([server], {
    pools: { web: { hold: { time: '9m' }, timeouts: { server: '10m' } } },
  })
  site.balancer.setServers([{ ...server, state: 'draining', drain: { code: 'drained', by: 'ops' } }])
  await until(() => site.balancer.status().pools[0]?.servers[0]?.state === 'drain')
  await site.balancer.whenIdle()
  expect(await curl(...STATUS, site.http)).toBe('503 ')
})

test('requests are held while a registry drains all servers of a pool, because replacements may be starting', async () => {
  const [server] = await serversWith(1, (_, response) => response.end())
  if (server === undefined) throw new Error('no server')
  const site = await siteWith([server], {
    pools: { web: { hold: { time: '9m' }, timeouts: { server: '10m' } } },
  })
  const drain = { code: 'list-drains', list: 'the list', why: 'says that it is not ready' } as const
  site.balancer.setServers([{ ...server, state: 'draining', drain }])
  await until(() => site.balancer.status().pools[0]?.servers[0]?.state === 'drain')
  await site.balancer.whenIdle()
  let status: string | undefined
  const answered = curl(...STATUS, site.http).then(text => (status = text))
  await until(() => status !== undefined || site.balancer.status().pools[0]?.waiting === 1)
  site.balancer.setServers([server])
  expect(await answered).toBe('200 ')
})
