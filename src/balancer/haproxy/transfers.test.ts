/** Tests that HAProxy's defaults don't slow down or refuse ordinary requests and responses. */
// @module-tag system
import { once } from 'node:events'
import { connect, createServer, type Http2ServerRequest, type Http2ServerResponse } from 'node:http2'
import { connect as connectTcp, createServer as createTcpServer, type Socket } from 'node:net'
import { pipeline, type Writable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { afterEach, expect, test } from 'vitest'
import { until } from '../../../test/harness/wait.ts'
import { endAll, endings, freshPort, web } from '../../../test/support/drivers/haproxy-rig.ts'
import { curl, serversWith, SITE_IP, siteWith } from '../../../test/support/drivers/site.ts'

afterEach(endAll)

const MIB = 2 ** 20
const H2_POOL = { pools: { web: { protocol: 'h2' } } } as const

/** Opens an HTTP/2 connection, as a browser does. */
function browserOf(url: string) {
  const session = connect(url, { rejectUnauthorized: false })
  session.on('error', () => undefined)
  endings.push(async () => session.destroy())
  return session
}

async function h2Server(
  onRequest: (request: Http2ServerRequest, response: Http2ServerResponse) => void,
) {
  const { server } = await web('127.0.21.2')
  const port = freshPort()
  const h2 = createServer(onRequest)
  h2.on('session', session => endings.push(async () => session.destroy()))
  endings.push(async () => h2.close())
  await once(h2.listen(port, server.ip), 'listening')
  return { ...server, port }
}

/**
 * Starts a TCP relay that can stop one direction of its open connections. A sender then gets no window
 * updates, as if the round trip were endless, and can only send what its window allows.
 */
async function relayTo(host: string, port: number) {
  const sockets = { caller: [] as Socket[], target: [] as Socket[] }
  const relay = createTcpServer(caller => {
    const target = connectTcp(port, host)
    pipeline(caller, target, caller, () => undefined)
    sockets.caller.push(caller)
    sockets.target.push(target)
    endings.push(async () => caller.destroy())
  })
  endings.push(async () => relay.close())
  const relayPort = freshPort()
  await once(relay.listen(relayPort, host), 'listening')
  const silence = (side: keyof typeof sockets) => sockets[side].forEach(socket => socket.unpipe())
  return { port: relayPort, silence }
}

/** Writes to a stream until it is closed, and returns a function that tells if the stream is stalled. */
function fill(stream: Writable): () => boolean {
  let lastWriteMs = performance.now()
  const write = (failure?: Error | null) => {
    lastWriteMs = performance.now()
    if (!failure && !stream.destroyed) stream.write(Buffer.alloc(MIB / 4), write)
  }
  stream.on('error', () => undefined)
  write()
  return () => performance.now() - lastWriteMs > 300
}

test('a browser can upload 1 MiB in each round trip', async () => {
  let received = 0
  const servers = await serversWith(1, request =>
    request.on('data', (chunk: Buffer) => (received += chunk.length)),
  )
  const site = await siteWith(servers)
  const relay = await relayTo(SITE_IP, site.tlsPort)
  const browser = browserOf(`https://${SITE_IP}:${relay.port}`)
  const upload = browser.request({ ':method': 'POST' }).on('error', () => undefined)
  upload.write(Buffer.alloc(100_000))
  await until(() => received === 100_000)
  await new Promise(resolve => void browser.ping(resolve))
  relay.silence('target')
  upload.write(Buffer.alloc(MIB))
  await until(() => received === 100_000 + MIB)
})

test('an HTTP/2 server can send 1 MiB in each round trip', async () => {
  const asked = Promise.withResolvers<Http2ServerResponse>()
  const server = await h2Server((_, response) => asked.resolve(response))
  const relay = await relayTo(server.ip, server.port)
  const site = await siteWith([{ ...server, port: relay.port }], H2_POOL)
  let received = 0
  const download = browserOf(site.https).request({ ':path': '/' })
  download.on('error', () => undefined).on('data', (chunk: Buffer) => (received += chunk.length))
  const response = await asked.promise
  response.write(Buffer.alloc(100_000))
  await until(() => received === 100_000)
  await new Promise(resolve => void response.stream.session?.ping(resolve))
  relay.silence('caller')
  response.write(Buffer.alloc(MIB))
  await until(() => received === 100_000 + MIB)
})

test('an upload whose client stops sending does not block the page on the same connection', async () => {
  let hasUpload = false
  const servers = await serversWith(1, ({ method }, response) => {
    if (method === 'POST') hasUpload = true
    else response.end('page')
  })
  const browser = browserOf((await siteWith(servers)).https)
  const upload = browser.request({ ':method': 'POST' }).on('error', () => undefined)
  upload.write(Buffer.alloc(100_000))
  await until(() => hasUpload)
  expect(await text(browser.request({ ':path': '/' }))).toBe('page')
  expect(upload.closed).toBe(false)
})

test("a client that stops reading a download from an HTTP/2 server does not block other clients' requests", async () => {
  let isStalled = () => false
  const server = await h2Server(({ url }, response) => {
    if (url === '/download') isStalled = fill(response)
    else response.end('page')
  })
  // Only requests in the same thread can share a connection to the server.
  const site = await siteWith([server], { ...H2_POOL, extra: { global: ['nbthread 1'] } })
  const download = browserOf(site.https).request({ ':path': '/download' })
  download.on('error', () => undefined)
  await until(() => isStalled())
  expect(await text(browserOf(site.https).request({ ':path': '/' }))).toBe('page')
  expect(download.closed).toBe(false)
})

test.each(['--http1.1', '--http2'])(
  'a request and a response with 500 headers each pass (curl %s)',
  async protocol => {
    const names = Array.from({ length: 500 }, (_, index) => `x-${index}`)
    const servers = await serversWith(1, ({ headers }, response) => {
      for (const name of names) response.setHeader(name, headers[name] ?? 'missing')
      response.end()
    })
    const site = await siteWith(servers)
    const headers = names.flatMap(name => ['--header', `${name}: sent`])
    const response = await curl(protocol, '--include', ...headers, site.https)
    expect(response.match(/^x-\d+: sent/gm)).toHaveLength(names.length)
  },
)
