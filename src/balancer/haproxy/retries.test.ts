/** A request is retried only if its server died, and then only once (docs/decisions/0022). */
// @module-tag system
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import type { IncomingMessage, RequestListener, ServerResponse } from 'node:http'
import { createServer } from 'node:https'
import { connect } from 'node:net'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { afterEach, expect, test } from 'vitest'
import { endAll, endings, freshPort, get, web } from '../../../test/support/drivers/haproxy-rig.ts'
import {
  certificateIn,
  curl,
  serversWith,
  siteWith,
  STATUS,
  temporaryDirectory,
} from '../../../test/support/drivers/site.ts'
import { until } from '../../../test/harness/wait.ts'

afterEach(endAll)

/**
 * HAProxy 2.8 can't distinguish a connection reset from a normal close. With that version, a request
 * gets one extra attempt instead if the pool has only one server.
 */
const seesResets = () => !execFileSync('haproxy', ['-v']).includes('version 2.8.')

/**
 * Starts an application that has one path for each kind of failure. Each path fails only after the
 * whole request has been read.
 */
async function application(serverCount: number) {
  const runs: string[] = []
  const failures: Record<string, (request: IncomingMessage, response: ServerResponse) => void> = {
    '/close': ({ socket }) => socket.destroy(),
    '/reset': ({ socket }) => socket.resetAndDestroy(),
    '/slow': () => undefined,
    '/junk': ({ socket }) => socket.write('HTTP/1.1 200 OK\r\nno colon\r\n\r\n'),
    '/cookie': (_, response) => response.setHeader('set-cookie', 'x'.repeat(20_000)).end(),
    '/425': (_, response) => response.writeHead(425).end(),
    '/500': (_, response) => response.writeHead(500).end(),
  }
  const servers = await serversWith(serverCount, (request, response) => {
    request.resume().on('end', () => {
      const path = request.url ?? ''
      runs.push(path)
      const fail = failures[path.split('?')[0] ?? '']
      if (fail === undefined) response.end('ok')
      else fail(request, response)
    })
  })
  return { servers, failures, runsOf: (path: string) => runs.filter(run => run === path).length }
}

/**
 * Sends a request over a connection that an earlier request has used, as browsers do, and returns its
 * status. Like a browser, curl retries the request if the reused connection is closed.
 */
async function secondRequest(site: string, path: string, ...options: string[]): Promise<string> {
  const statuses = await curl(...STATUS, `${site}/`, '--next', ...STATUS, ...options, `${site}${path}`)
  return statuses.trim().replace(/^200 /, '')
}

test('a request runs only once if it times out or HAProxy rejects its response', async () => {
  const { servers, runsOf } = await application(2)
  const site = await siteWith(servers, { pools: { web: { timeouts: { server: '2s' } } } })
  const cases = Object.entries({ '/slow': '504', '/junk': '502', '/cookie': '502', '/500': '500' })
  const asked = cases.flatMap(([path, status]) =>
    ['GET', 'POST'].flatMap(method =>
      (['http', 'https'] as const).map(async scheme => {
        const url = `${path}?${method}-${scheme}`
        const answered = await secondRequest(
          site[scheme],
          url,
          ...(method === 'POST' ? ['--data', 'x'] : []),
        )
        expect([url, answered, runsOf(url)]).toEqual([url, status, 1])
      }),
    ),
  )
  await Promise.all(asked)
})

test('a POST whose server dies gets a 502 and runs only once, even with a client that retries like a browser', async () => {
  const { servers, runsOf } = await application(2)
  const site = await siteWith(servers)
  const file = join(temporaryDirectory(), 'upload')
  writeFileSync(file, Buffer.alloc(2_000_000))
  const bodies = {
    form: ['--data', 'x=1'],
    upload: ['--data-binary', `@${file}`, '-H', 'Expect:'],
    expecting: ['--data-binary', `@${file}`, '-H', 'Expect: 100-continue'],
    chunked: ['--data', 'x=1', '-H', 'Transfer-Encoding: chunked'],
  }
  for (const scheme of ['http', 'https'] as const)
    for (const path of ['/close', '/reset'])
      for (const [name, options] of Object.entries(bodies)) {
        const url = `${path}?${scheme}-${name}`
        const answered = await secondRequest(site[scheme], url, ...options)
        expect([url, answered, runsOf(url)]).toEqual([url, '502', 1])
      }
})

test('a POST runs only once, even if its server resets the connection before HAProxy starts waiting for the response', async () => {
  const { servers, runsOf } = await application(2)
  const site = await siteWith(servers)
  const post = () => secondRequest(site.http, '/reset', '--data', 'x')
  // Repeat the test, because only about one request in ten hits this race.
  for (let round = 0; round < 50; round++)
    expect(await Promise.all([post(), post()])).toEqual(['502', '502'])
  expect(runsOf('/reset')).toBe(100)
})

test.for([
  ['exactly at the timeout', 30_000],
  ['after the system clock jumps', 7_200_000],
] as const)('a POST runs once if its server dies %s', async ([, ageMs]) => {
  const { servers, runsOf } = await application(2)
  // Make the request appear to have started `ageMs` ago.
  const line = `http-request set-var(txn.muster_since) date(-${ageMs},ms)`
  const site = await siteWith(servers, { extra: { pools: { web: line } } })
  for (const path of ['/close', '/reset'])
    expect([await secondRequest(site.http, path, '--data', 'x'), runsOf(path)]).toEqual(['504', 1])
})

test('a POST whose client disconnects runs only once, and does not count as a server failure', async () => {
  const { servers, runsOf } = await application(2)
  const site = await siteWith(servers)
  const socket = connect(site.port, new URL(site.http).hostname)
  socket.write('POST /slow HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\n\r\nx')
  await until(() => runsOf('/slow') === 1)
  socket.destroy()
  await until(() => site.requests().length === 1)
  expect(site.requests()).not.toMatchObject([{ status: 502 }])
  expect(runsOf('/slow')).toBe(1)
})

test('an upload runs once if its server dies while all buffers are full', async () => {
  let uploads = 0
  const servers = await serversWith(2, ({ method, socket }, response) => {
    if (method !== 'POST') return void response.end()
    uploads++
    setTimeout(() => socket.destroy(), 500)
  })
  const site = await siteWith(servers)
  const file = join(temporaryDirectory(), 'upload')
  writeFileSync(file, Buffer.alloc(40_000_000))
  const answered = await secondRequest(site.http, '/', '--data-binary', `@${file}`, '-H', 'Expect:')
  // A client that is still sending may get the connection reset before the 502.
  expect(['502', '000']).toContain(answered)
  expect(uploads).toBe(1)
})

test('a POST whose server dies runs only once, even after the clock was set back', async () => {
  const { servers, runsOf } = await application(2)
  // Lua's clock doesn't follow when the system clock is set back, so it ends up ahead. The soak test
  // really sets the clock back, with libfaketime.
  const script = join(temporaryDirectory(), 'ahead.lua')
  writeFileSync(script, 'core.now = function() return { sec = os.time() + 7200, usec = 0 } end')
  const site = await siteWith(servers, { extra: { global: [`lua-load ${script}`] } })
  expect([await secondRequest(site.http, '/close', '--data', 'x'), runsOf('/close')]).toEqual([
    '502',
    1,
  ])
})

test.each([false, true])(
  'with reuse_unsafe: %s, POSTs share server connections only if the setting is on, and none runs twice',
  async reuse_unsafe => {
    const used = new WeakSet<object>()
    let runs = 0
    // The server drops the connection whenever a POST arrives on a reused connection.
    const servers = await serversWith(1, ({ method, socket }, response) => {
      if (method === 'POST') runs++
      if (used.has(socket)) socket.destroy()
      else response.end()
      used.add(socket)
    })
    const site = await siteWith(servers, { pools: { web: { reuse_unsafe } } })
    const statuses = (await curl(...STATUS, '--data', 'x', `${site.http}/[1-40]`)).trim().split(' ')
    expect(new Set(statuses)).toEqual(new Set(reuse_unsafe ? ['200', '502'] : ['200']))
    expect(runs).toBe(40)
  },
)

test('with reuse_unsafe, a POST never uses a connection that has been idle for more than half a second', async () => {
  const connections = new Set<object>()
  const servers = await serversWith(1, ({ method, socket }, response) => {
    if (method === 'POST') connections.add(socket)
    response.end()
  })
  // After a burst, HAProxy takes a long time to close all idle connections.
  const extra = { global: ['nbthread 1'], pools: { web: ['default-server pool-purge-delay 1h'] } }
  const site = await siteWith(servers, { pools: { web: { reuse_unsafe: true } }, extra })
  await curl('--rate', '100/m', '--data', 'x', `${site.http}/[1-4]`)
  expect(connections.size).toBe(4)
})

test('a POST to a hung server fails with an error, even if its client stalls while sending the body', async () => {
  const server = await web('127.0.21.2', freshPort(), () => undefined)
  // The server doesn't even close its side of the connection.
  server.http.on('connection', socket => socket.removeAllListeners('end'))
  const site = await siteWith([server.server], {
    pools: { web: { outliers: false } },
    extra: { defaults: ['timeout client 1s'], pools: { web: ['http-request set-timeout server 3s'] } },
  })
  const responseTo = (length: number, sent: number, cookieBytes = 1) => {
    const socket = connect(site.port, new URL(site.http).hostname)
    const headers = `host: a\r\nconnection: close\r\ncookie: ${'c'.repeat(cookieBytes)}\r\ncontent-length: ${length}`
    socket.write(`POST / HTTP/1.1\r\n${headers}\r\n\r\n${'x'.repeat(sent)}`)
    return text(socket)
  }
  const [whole, ...stalled] = await Promise.all([
    responseTo(5, 5),
    responseTo(99_999, 1),
    responseTo(14_000, 12_000, 7_000),
  ])
  expect(whole).toMatch(/^HTTP.1.1 504/)
  for (const response of stalled) expect(response).toMatch(/^HTTP.1.1 (40[08]|504)/)
})

test.each([1, 4])(
  'with %i servers, a GET that crashes its server runs twice, and runs only once if it is sent again',
  async serverCount => {
    const { servers, runsOf } = await application(serverCount)
    const site = await siteWith(servers)
    for (const scheme of ['http', 'https'] as const) {
      const url = `/close?${scheme}`
      const runs = serverCount > 1 || seesResets() ? 2 : 3
      expect([await secondRequest(site[scheme], url), runsOf(url)]).toEqual(['502', runs])
      expect([await secondRequest(site[scheme], url), runsOf(url)]).toEqual(['502', runs + 1])
    }
  },
)

test('a POST runs only once if the application responds with 425, the status that the request queue uses', async () => {
  const { servers, runsOf } = await application(2)
  const site = await siteWith(servers)
  expect([await secondRequest(site.http, '/425', '--data', 'x'), runsOf('/425')]).toEqual(['425', 1])
})

/** Starts `application`, with paths such as `/hint/close` that send two interim responses first. */
async function applicationWithHints(serverCount: number) {
  const started = await application(serverCount)
  const { failures } = started
  failures['/ok'] = (_, response) => response.end()
  failures['/stream'] = (_, response) => response.flushHeaders()
  for (const [path, fail] of Object.entries(failures))
    failures[`/hint${path}`] = (request, response) => {
      response.writeEarlyHints({ link: '</a.css>; rel=preload' })
      setTimeout(() => response.writeProcessing(), 10)
      setTimeout(() => fail(request, response), 20)
    }
  return started
}

test('a POST runs once and is logged, however its server fails after sending early hints', async () => {
  const { servers, runsOf } = await applicationWithHints(2)
  // HAProxy 3 only closes the client's connection if it reused the connection to the server.
  const site = await siteWith(servers, { pools: { web: { reuse_unsafe: true, outliers: false } } })
  const bodies = {
    form: ['--data', 'x=1'],
    json: ['--json', '{}'],
    upload: ['--data', 'x'.repeat(100_000)],
  }
  const statuses = { '/ok': 200, '/close': 502, '/reset': 502, '/junk': 502, '/425': 425, '/500': 500 }
  const expected: number[] = []
  for (const scheme of ['http', 'https'] as const)
    for (const [name, options] of Object.entries(bodies))
      for (const [path, status] of Object.entries(statuses)) {
        const url = `/hint${path}?${scheme}-${name}`
        const answered = await secondRequest(site[scheme], url, ...options)
        expect([url, answered, runsOf(url)]).toEqual([url, `${status}`, 1])
        expected.push(status)
      }
  const logged = () =>
    site.requests().flatMap(({ method, status }) => (method === 'POST' ? status : []))
  await until(() => logged().length === expected.length)
  expect(logged().toSorted((a, b) => a - b)).toEqual(expected.toSorted((a, b) => a - b))
})

test('after early hints, a POST still gets the start of a stream, or a 504 if its server hangs', async () => {
  const { servers } = await applicationWithHints(1)
  const site = await siteWith(servers, {
    pools: { web: { hold: { time: '1s' }, timeouts: { server: '3s' } } },
  })
  const stream = await fetch(`${site.http}/hint/stream`, { method: 'POST', body: 'x' })
  expect(stream.status).toBe(200)
  await stream.body?.cancel()
  const hung = ['--data', '--json'].map(option => secondRequest(site.http, '/hint/slow', option, '{}'))
  expect(await Promise.all(hung)).toEqual(['504', '504'])
})

test("a POST gets its response even if its headers and early hints don't fit in HAProxy's buffer together", async () => {
  const link = `</${'a'.repeat(9_000)}.css>; rel=preload`
  const servers = await serversWith(1, (_, response) => {
    response.writeEarlyHints({ link })
    setTimeout(() => response.setHeader('link', link).end(), 20)
  })
  const site = await siteWith(servers)
  const posts = ['--data', '--json'].map(option => curl(...STATUS, option, '{}', site.http))
  expect(await Promise.all(posts)).toEqual(['200 ', '200 '])
})

test('early hints do not give a GET more attempts', async () => {
  const { servers, runsOf } = await applicationWithHints(2)
  const site = await siteWith(servers)
  await curl(`${site.http}/hint/close`)
  // HAProxy 2 doesn't retry at all once it has passed on early hints.
  expect(runsOf('/hint/close')).toBeLessThanOrEqual(2)
})

test("a GET's early hints reach the client before the response is ready", async () => {
  const servers = await serversWith(1, (_, response) =>
    response.writeEarlyHints({ link: '</a.css>; rel=preload' }),
  )
  const site = await siteWith(servers)
  const socket = connect(site.port, new URL(site.http).hostname)
  socket.write('GET / HTTP/1.1\r\nhost: a\r\n\r\n')
  expect(String(await once(socket, 'data'))).toMatch(/^HTTP.1.1 103/)
  socket.destroy()
})

test('a GET that merely coincided with two crashes can be retried again once it has succeeded', async () => {
  const { servers, failures, runsOf } = await application(3)
  const site = await siteWith(servers)
  const failingRuns = [1, 2, 4]
  failures['/page'] = ({ socket }, response) =>
    failingRuns.includes(runsOf('/page')) ? socket.destroy() : response.end()
  const ask = () => curl(...STATUS, `${site.http}/page`)
  expect([await ask(), await ask(), await ask(), runsOf('/page')]).toEqual(['502 ', '200 ', '200 ', 5])
})

test('a connection reset is treated as an attempt that the server never read, but only once', async () => {
  const { servers, runsOf } = await application(4)
  const site = await siteWith(servers)
  expect([await secondRequest(site.http, '/reset'), runsOf('/reset')]).toEqual([
    '502',
    seesResets() ? 3 : 2,
  ])
})

test.each([
  [{ attempts: 0 }, 'GET', 1],
  [{ attempts: 2 }, 'GET', 3],
  [{ unsafe: true }, 'POST', 2],
])('with retries %j, a %s runs %i times', async (retries, method, runs) => {
  const { servers, runsOf } = await application(4)
  const site = await siteWith(servers, { pools: { web: { retries } } })
  expect([await secondRequest(site.http, '/close', '-X', method), runsOf('/close')]).toEqual([
    '502',
    runs,
  ])
})

test('open GETs still succeed after their only server is killed and restarted', async () => {
  const ip = '127.0.21.2'
  const port = freshPort()
  const startServer = async (onRequest: string) => {
    const code = `require('http').createServer((_, response) => { ${onRequest} }).listen(${port}, '${ip}', () => console.log())`
    const child = spawn(process.execPath, ['-e', code], { stdio: ['ignore', 'pipe', 'inherit'] })
    endings.push(async () => child.kill('SIGKILL'))
    await once(child.stdout, 'data')
    return child
  }
  const first = await startServer(`process.stdout.write('.')`)
  let openCount = 0
  first.stdout.on('data', (dots: Buffer) => (openCount += dots.length))
  const server = { pool: 'web', name: 'web-1', host: 'web-1', ip, port, weight: 1 }
  const pools = { web: { hold: { time: '100s' }, timeouts: { server: '2m' } } }
  const site = await siteWith([{ ...server, state: 'ready', liveness: 'alive' }], { pools })
  // A dying process closes its listening socket last, so HAProxy may connect to it one more time.
  const responses = Array.from({ length: 300 }, (_, index) =>
    get(site.port, 'GET', `127.0.8.${1 + (index % 30)}`),
  )
  await until(() => openCount === responses.length)
  first.kill('SIGKILL')
  await once(first, 'exit')
  await startServer('response.end()')
  expect((await Promise.all(responses)).filter(({ status }) => status !== 200)).toEqual([])
})

test.each([
  ['GET', 'http'],
  ['POST', 'http'],
  ['POST', 'https'],
])(
  'a %s over %s reaches the only live server, even though five idle servers have just died',
  async (method, scheme) => {
    const pem = readFileSync(certificateIn(temporaryDirectory()))
    const open: ServerResponse[] = []
    const onRequest: RequestListener = ({ url }, response) => {
      if (url === '/slow') open.push(response)
      else response.end()
    }
    const start = async (host: number) => {
      const { server, http } = await web(`127.0.21.${host}`, freshPort(), onRequest)
      if (scheme === 'http') return { server, http }
      const https = createServer({ key: pem, cert: pem }, onRequest)
      const port = freshPort()
      endings.push(async () => https.close().closeAllConnections())
      await once(https.listen(port, server.ip), 'listening')
      return { server: { ...server, port }, http: https }
    }
    const busy = await start(2)
    const site = await siteWith([busy.server], {
      pools: { web: scheme === 'http' ? {} : { server_tls: { verify: 'none' } } },
    })
    // While the live server has an open request, `leastconn` prefers all of the dead servers.
    const slow = curl(...STATUS, '--request', method, `${site.http}/slow`)
    await until(() => open.length === 1)
    const idle = await Promise.all([3, 4, 5, 6, 7].map(start))
    await site.setServers([busy, ...idle].map(({ server }) => server))
    for (const { http } of idle) http.close()
    expect(await curl(...STATUS, '--request', method, `${site.http}/`)).toBe('200 ')
    open[0]?.end()
    await slow
  },
)
