// @module-tag system
import { readdirSync, statSync } from 'node:fs'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { Agent, createServer, request, type ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, expect, test } from 'vitest'
import { silentLog, systemClock } from '../../../base/tools/index.ts'
import type { WantedServer } from '../../pool/index.ts'
import { endAll, endings, freshPort, rig } from '../../../../test/support/index.ts'
import { isHaproxyAtLeast } from '../../../../test/support/drivers/haproxy-rig.ts'
import { RequestQueue, type QueuedPool, type ServingPools } from './request-queue.ts'
import { frontendsOf, poolsOf } from '../../../../test/support/balancer-settings.ts'
import { BUILT_IN_TEMPLATES } from '../file/built-in-templates.ts'
import { parseServingAddresses, parseWorkerInfo } from './queries.ts'
import { until } from '../../../../test/harness/wait.ts'

afterEach(endAll)

interface Response {
  readonly status: number
  readonly retryAfter: string | undefined
  readonly cookies: readonly string[]
}

interface Asked {
  readonly method?: string
  readonly path?: string
  readonly body?: string
  /** Sends the body in chunks, without a `Content-Length` header. */
  readonly chunked?: boolean
  readonly signal?: AbortSignal
  readonly headers?: Record<string, string>
  readonly agent?: Agent
}

const ALONE = new Agent({ keepAlive: false })

function ask(
  where: { host: string; port: number } | { socketPath: string },
  o: Asked = {},
): Promise<Response> {
  const { method = 'GET', path = '/', body, chunked = false, signal, headers = {}, agent = ALONE } = o
  const length = body === undefined || chunked ? {} : { 'content-length': String(body.length) }
  return new Promise((resolve, reject) => {
    const sent = request(
      {
        ...where,
        method,
        path,
        agent,
        headers: { ...length, ...headers },
        ...(signal === undefined ? {} : { signal }),
      },
      response => {
        response.resume()
        const { 'retry-after': retryAfter, 'set-cookie': cookies = [] } = response.headers
        response.on('end', () => resolve({ status: response.statusCode ?? 0, retryAfter, cookies }))
        response.on('error', reject)
      },
    )
    sent.on('error', reject)
    if (body !== undefined)
      for (let at = 0; at < body.length; at += 5_000) sent.write(body.slice(at, at + 5_000))
    sent.end()
  })
}

/**
 * Starts a server that records the method, path and body size of each request that it executes, such as
 * `POST /x 2000`. `go` stops the server, and `come` starts it again.
 */
async function ledgerServer(ip: string, respond = (response: ServerResponse) => void response.end()) {
  const executed: string[] = []
  const http = createServer((asked, response) => {
    let bytes = 0
    asked.on('data', (chunk: Buffer) => (bytes += chunk.length))
    asked.on('end', () => {
      executed.push(`${asked.method} ${asked.url} ${bytes}`)
      respond(response)
    })
  })
  const port = freshPort()
  const come = () => new Promise<void>(listening => http.listen(port, ip, listening))
  const go = async () => {
    http.closeAllConnections()
    http.close()
  }
  endings.push(go)
  await come()
  const server: WantedServer = { ...WEB, ip, port }
  return { server, executed, come, go }
}

const WEB = {
  pool: 'web',
  name: 'web-1',
  host: 'web-1',
  weight: 1,
  state: 'ready',
  liveness: 'alive',
} as const
const IP = '127.0.182.3' // This file uses its own IP address, because two test files may choose the same port.
/**
 * A health check that detects a closed port quickly, but doesn't fail a server that is merely slow on a
 * busy machine.
 */
const QUICK_CHECK = { http: '/up', interval: '100ms', timeout: '10s' }

test.each(['slots', 'named'] as const)(
  'waiting requests are delivered exactly once when the server comes back (%s template)',
  async template => {
    const port = freshPort()
    const pools = poolsOf({
      web: { ...LONG_TIMEOUTS, sticky: 'cookie', check: QUICK_CHECK },
    })
    const { start } = await rig({
      template,
      frontends: frontendsOf({ www: { bind: `${IP}:${port}`, pool: 'web' } }),
      pools,
    })
    const balancer = await start()
    const site = { host: IP, port }
    const { server, executed, come, go } = await ledgerServer('127.0.182.31')
    const stateIs = (wanted: string) =>
      until(() => balancer.status().pools[0]?.servers[0]?.state === wanted)
    balancer.setServers([server])
    await stateIs('ready')
    await balancer.whenIdle()
    expect(await ask(site)).toMatchObject({ status: 200 })
    await go()
    await stateIs('down')
    executed.length = 0
    const body = (bytes: number) => 'x'.repeat(bytes)
    const kept: [string, Asked][] = [
      ['GET /a 0', { path: '/a' }],
      ['HEAD /b 0', { method: 'HEAD', path: '/b' }],
      ['POST /c 2000', { method: 'POST', path: '/c', body: body(2_000) }],
      ['POST /d 10000', { method: 'POST', path: '/d', body: body(10_000) }],
      ['PUT /e 10000', { method: 'PUT', path: '/e', body: body(10_000), chunked: true }],
      ['DELETE /f 0', { method: 'DELETE', path: '/f' }],
      ['POST /g 400000', { method: 'POST', path: '/g', body: body(400_000) }],
      ['POST /h 400000', { method: 'POST', path: '/h', body: body(400_000), chunked: true }],
    ]
    const responses = kept.map(([, asked]) => ask(site, asked))
    const leaver = new AbortController()
    const left = ask(site, { method: 'POST', path: '/left', body: 'x', signal: leaver.signal }).catch(
      () => 'left',
    )
    await until(() => balancer.status().pools[0]?.waiting === 6) // The other requests are waiting in HAProxy.
    leaver.abort()
    expect(await left).toBe('left')
    await until(() => balancer.status().pools[0]?.waiting === 5)
    await come()
    const seen = await Promise.all(responses)
    expect(seen.map(response => response.status)).toEqual(kept.map(() => 200))
    expect(executed.filter(line => !line.includes('/up')).toSorted()).toEqual(
      kept.map(([line]) => line).toSorted(),
    )
  },
)

test('a waiting request reaches its server even if a custom template has a frontend with the same name as the pool', async ({
  skip,
}) => {
  skip(isHaproxyAtLeast('3.3'), 'HAProxy 3.3 refuses duplicate names')
  const port = freshPort()
  const { config, start } = await rig({
    frontends: frontendsOf({ www: { bind: `${IP}:${port}`, pool: 'web' } }),
  })
  const path = join(config.runDir, 'own.hbs')
  const namesake = `frontend web\n    bind ${IP}:${freshPort()}\n`
  await writeFile(path, BUILT_IN_TEMPLATES.slots.replace('frontend {{name}}', `${namesake}$&`))
  const balancer = await start()
  await balancer.apply({ ...config, template: { path } }, { actor: 'test', causes: [] })
  const { server } = await ledgerServer('127.0.182.32')
  const waiting = ask({ host: IP, port })
  await until(() => balancer.status().pools[0]?.waiting === 1)
  balancer.setServers([server])
  expect(await waiting).toMatchObject({ status: 200 })
})

test('a new server in a free slot gets the waiting requests without a reload', async () => {
  const port = freshPort()
  const { start } = await rig({
    frontends: frontendsOf({ www: { bind: `${IP}:${port}`, pool: 'web' } }),
  })
  const balancer = await start()
  const { server, executed } = await ledgerServer('127.0.182.32')
  const waiting = [ask({ host: IP, port }), ask({ host: IP, port }, { method: 'POST', body: 'x' })]
  balancer.setServers([server])
  expect((await Promise.all(waiting)).map(response => response.status)).toEqual([200, 200])
  expect(executed.toSorted()).toEqual(['GET / 0', 'POST / 1'])
  expect(balancer.status().reloads).toBe(0)
})

test.each(['slots', 'named'] as const)(
  'a GET hits at most one broken keep-alive connection, however many are broken (%s template)',
  async template => {
    const port = freshPort()
    const { start } = await rig({
      template,
      frontends: frontendsOf({ www: { bind: `${IP}:${port}`, pool: 'web' } }),
    })
    const balancer = await start()
    let isDying = false
    let broken = 0
    const used = new WeakSet<Socket>()
    const asking: ServerResponse[] = []
    const { server } = await ledgerServer('127.0.182.36', response => {
      const { socket } = response.req
      const isKept = used.has(socket)
      used.add(socket)
      if (!isDying) return void asking.push(response)
      if (!isKept) return void response.end()
      broken++
      socket.destroy()
    })
    balancer.setServers([server])
    await until(() => balancer.status().pools[0]?.servers[0]?.state === 'ready')
    const site = { host: IP, port }
    const before = Array.from({ length: 30 }, () => ask(site))
    await until(() => asking.length === 30)
    for (const response of asking) response.end()
    await Promise.all(before)
    isDying = true
    const statuses = await Promise.all(
      Array.from({ length: 5 }, () => ask(site).then(({ status }) => status)),
    )
    expect(statuses).toEqual([200, 200, 200, 200, 200])
    expect(broken).toBe(5)
  },
)

test('a thousand waiting requests are each served once, and a request beyond that limit immediately gets a 503', async () => {
  const port = freshPort()
  const longHold = { hold: { time: '5m', requests: 1_000 }, timeouts: { server: '10m' } }
  const frontends = frontendsOf({ www: { bind: `${IP}:${port}`, pool: 'web' } })
  const { start } = await rig({ frontends, pools: poolsOf({ web: longHold }) })
  const balancer = await start()
  const { server, executed } = await ledgerServer('127.0.182.34')
  const waiting = Array.from({ length: 1_000 }, (_, nth) =>
    ask(
      { host: IP, port },
      nth % 2 === 0 ? { path: `/${nth}` } : { method: 'POST', path: `/${nth}`, body: 'x' },
    ),
  )
  await until(() => balancer.status().pools[0]?.waiting === 1_000)
  expect(await ask({ host: IP, port })).toMatchObject({ status: 503, retryAfter: '1' })
  balancer.setServers([server])
  const responses = await Promise.all(waiting)
  expect(responses.filter(response => response.status !== 200)).toEqual([])
  expect(executed.length).toBe(1_000)
  expect(new Set(executed).size).toBe(1_000)
})

test('a request that exceeds the hold time or the queue size gets a 503 with Retry-After, and keeps its cookie', async () => {
  const port = freshPort()
  const pools = poolsOf({ web: { sticky: 'cookie', hold: { time: '5000ms', requests: 2 } } })
  const { start } = await rig({
    frontends: frontendsOf({ www: { bind: `${IP}:${port}`, pool: 'web' } }),
    pools,
  })
  const balancer = await start()
  const headers = { cookie: 'SRV=824e975f21cc67d1' }
  const times = Array.from({ length: 3 }, async () => {
    const startMs = performance.now()
    const response = await ask({ host: IP, port }, { headers })
    return { ...response, ms: performance.now() - startMs }
  })
  await Promise.race(times)
  // The third request was refused without waiting for the other two.
  await until(() => balancer.status().pools[0]?.waiting === 2)
  const responses = (await Promise.all(times)).toSorted((a, b) => a.ms - b.ms)
  expect(responses).toMatchObject(
    Array.from({ length: 3 }, () => ({ status: 503, retryAfter: '1', cookies: [] })),
  )
  expect(responses[1]?.ms).toBeGreaterThanOrEqual(4_900)
})

test.each(['slots', 'named'] as const)(
  'the queue is not listed as a server, even after a handover or if a member has the same name (%s template)',
  async template => {
    const port = freshPort()
    const { start } = await rig({
      template,
      frontends: frontendsOf({ www: { bind: `${IP}:${port}`, pool: 'web' } }),
    })
    const { server } = await ledgerServer('127.0.182.33')
    const named = { ...server, name: 'muster_queue', host: 'muster_queue' }
    const serversOf = (balancer: Awaited<ReturnType<typeof start>>) =>
      balancer
        .status()
        .pools.flatMap(pool =>
          pool.servers.map(server => `${server.name} ${server.ip} ${server.state}`),
        )
    const first = await start()
    expect(serversOf(first)).toEqual([])
    first.setServers([named])
    await until(() => serversOf(first).join() === `muster_queue ${server.ip} ready`)
    await first.whenIdle()
    expect(await ask({ host: IP, port })).toMatchObject({ status: 200 })
    const { reloads } = first.status()
    await first.stop({ keepHaproxy: true })
    const second = await start()
    await second.whenIdle()
    expect(serversOf(second)).toEqual([`muster_queue ${server.ip} ready`])
    expect(second.status()).toMatchObject({ reloads: 0, problem: undefined })
    expect(reloads).toBe(template === 'slots' ? 0 : 1)
    expect(await ask({ host: IP, port })).toMatchObject({ status: 200 })
  },
)

test('hundreds of requests keep waiting during a handover, and each is executed once', async () => {
  const port = freshPort()
  const { start } = await rig({
    max_connections: 2_000,
    frontends: frontendsOf({ www: { bind: `${IP}:${port}`, pool: 'web' } }),
    pools: poolsOf({ web: LONG_TIMEOUTS }),
  })
  const { server, executed } = await ledgerServer('127.0.182.39')
  const askMany = (when: string, length: number) =>
    Array.from({ length }, (_, nth) => {
      const post = nth % 2 === 1 && { method: 'POST', body: 'x'.repeat(10_000) }
      return ask({ host: IP, port }, { path: `/${when}/${nth}`, ...post })
    })
  const first = await start()
  const before = askMany('before', 800)
  await until(() => first.status().pools[0]?.waiting === 800)
  await first.stop({ keepHaproxy: true })
  const responses = Promise.all([...before, ...askMany('between', 2)])
  const second = await start()
  second.setServers([server])
  expect((await responses).filter(({ status }) => status !== 200)).toEqual([])
  expect([executed.length, new Set(executed).size]).toEqual([802, 802])
})

test('requests get a 503 if neither an agent nor a server becomes available', async () => {
  const port = freshPort()
  const { start } = await rig({
    frontends: frontendsOf({ www: { bind: `${IP}:${port}`, pool: 'web' } }),
  })
  const balancer = await start()
  await balancer.stop({ keepHaproxy: true })
  const responses = [{}, { method: 'POST', body: 'x' }].map(asked => ask({ host: IP, port }, asked))
  for (const response of await Promise.all(responses))
    expect(response).toMatchObject({ status: 503, retryAfter: '1' })
})

/** Lets requests wait longer than the default, because a reload can take seconds on a busy machine. */
const LONG_TIMEOUTS = { hold: { time: '30s' }, timeouts: { server: '60s' } }
const ORDER = { actor: 'test', causes: [] }

/**
 * Sends a request every 10 ms, without retries, until `stop` is called. `stop` returns each request's
 * status code or error message.
 */
async function clientsOf(site: { host: string; port: number }, hasPosts: boolean) {
  const agents = Array.from({ length: 10 }, () => new Agent({ keepAlive: true, maxSockets: 1 }))
  const asked: Promise<string>[] = []
  let nth = 0
  const timer = setInterval(() => {
    const post = ++nth % 4 < 2 || !hasPosts ? {} : { method: 'POST', body: 'x' }
    const agent = nth % 2 === 0 ? ALONE : (agents[(nth >> 1) % agents.length] as Agent)
    asked.push(
      ask(site, { path: `/${nth}`, agent, ...post }).then(
        response => `${response.status}`,
        (error: Error) => error.message,
      ),
    )
  }, 10)
  const stop = async () => {
    clearInterval(timer)
    const outcomes = await Promise.all(asked)
    for (const agent of agents) agent.destroy()
    return outcomes
  }
  endings.push(async () => clearInterval(timer))
  return { stop }
}

const pause = (ms: number) => new Promise<void>(resolve => void systemClock.after(ms, resolve))

test.each([
  ['slots', 'withdrawn', 'same', 1],
  ['slots', 'closed', 'another', 2],
  ['named', 'withdrawn', 'another', 0],
  ['named', 'closed', 'another', 1],
  ['named', 'withdrawn', 'same', 2],
] as const)(
  'no request that waits in an old worker is lost (%s template, server %s, back at %s address, %i changes applied)',
  async (template, end, back, applied) => {
    const port = freshPort()
    const web = { ...LONG_TIMEOUTS, check: QUICK_CHECK }
    const { start, config } = await rig({
      template,
      reloadSpacingMs: 100,
      pools: poolsOf({ web }),
      frontends: frontendsOf({ www: { bind: `${IP}:${port}`, pool: 'web' } }),
    })
    const balancer = await start()
    const first = await ledgerServer('127.0.196.31')
    const second = back === 'same' ? first : await ledgerServer('127.0.196.32')
    const isReady = () =>
      until(() => balancer.status().pools[0]?.servers.some(server => server.state === 'ready') === true)
    balancer.setServers([first.server])
    await isReady()
    await balancer.whenIdle()
    const { reloads } = balancer.status()
    // A server that closes during a POST may have executed it, so the `closed` cases send no POSTs.
    const clients = await clientsOf({ host: IP, port }, end === 'withdrawn')
    await until(() => first.executed.length > 20)
    if (end === 'closed') await first.go()
    balancer.setServers(end === 'withdrawn' ? [{ ...first.server, liveness: 'withdrawn' }] : [])
    await balancer.whenIdle()
    await until(() => (balancer.status().pools[0]?.waiting ?? 0) > 10)
    // By now, the server has responded to all the requests that it got while it was in rotation.
    if (end === 'withdrawn') await first.go()
    for (let nth = 1; nth <= applied; nth++) {
      await balancer.apply(
        {
          ...config,
          pools: poolsOf({
            web: { ...web, timeouts: { ...LONG_TIMEOUTS.timeouts, queue: `${5_000 + nth}ms` } },
          }),
        },
        ORDER,
      )
      await pause(200)
    }
    const before = second.executed.length
    if (back === 'same') await first.come()
    balancer.setServers([
      back === 'same' ? second.server : { ...second.server, name: 'web-2', host: 'web-2' },
    ])
    await until(() => second.executed.filter(line => !line.includes('/up')).length > before + 50)
    const outcomes = await clients.stop()
    expect(outcomes.filter(outcome => outcome !== '200')).toEqual([])
    await balancer.whenIdle() // A reload is only counted once HAProxy reports that it has finished.
    expect(balancer.status().reloads - reloads).toBeGreaterThanOrEqual(
      template === 'named' && back === 'another' ? applied + 1 : applied,
    )
    const executed = [...new Set([first, second])].flatMap(application =>
      application.executed.filter(line => !line.includes('/up')),
    )
    expect(new Set(executed).size).toBe(outcomes.length)
    if (end === 'withdrawn') expect(executed.length).toBe(outcomes.length)
  },
)

const WORKER = { pid: 7, ageMs: 60_000 }
const NOTHING: ServingPools = { worker: WORKER, pools: new Map() }
const servedAt = (...addresses: string[]): ServingPools => ({
  worker: WORKER,
  pools: new Map([['web', addresses]]),
})

async function queueFor(served: () => Promise<ServingPools>) {
  const directory = await mkdtemp(join(tmpdir(), 'queue-'))
  const queue = new RequestQueue({ clock: systemClock, log: silentLog, queryServingPools: served })
  endings.push(
    () => rm(directory, { recursive: true }),
    () => queue.stop(),
  )
  const forwardLimits = { connectMs: 250, responseMs: 5_000 }
  const pool: QueuedPool = {
    name: 'web',
    path: join(directory, 'web.sock'),
    tarpitPath: join(directory, 'tarpit.sock'),
    owner: undefined,
    waitMsMax: 10_000,
    responseMsMax: 29_500,
    requestsMax: 10,
    forwardLimits,
  }
  return { directory, queue, pool }
}

test("the request queue's socket is private, and a stopping agent does not delete the next agent's socket", async () => {
  const { directory, queue, pool } = await queueFor(async () => NOTHING)
  await queue.setPools([pool])
  expect(statSync(pool.path).mode & 0o777).toBe(0o600)
  const next = new RequestQueue({
    clock: systemClock,
    log: silentLog,
    queryServingPools: async () => servedAt(),
  })
  await next.setPools([pool])
  await queue.stop()
  expect(await ask({ socketPath: pool.path })).toMatchObject({ status: 425 })
  await next.stop()
  expect(readdirSync(directory)).toEqual([])
})

test('a request that waits in a renamed pool reaches a server of the new pool', async () => {
  await using server = createServer((_, response) => response.end()).listen(0, '127.0.0.1')
  await until(() => server.listening)
  const pools = new Map([['app', [`127.0.0.1:${(server.address() as { port: number }).port}`]]])
  const { queue, pool } = await queueFor(async () => ({ ...NOTHING, pools }))
  await queue.setPools([{ ...pool, routesKey: 'shop' }])
  const waiting = ask({ socketPath: pool.path })
  await until(() => queue.countWaiting() === 1)
  await queue.setPools([pool, { ...pool, name: 'app', path: `${pool.path}2`, routesKey: 'shop' }])
  expect(await waiting).toMatchObject({ status: 200 })
})

test('HAProxy is polled only while requests are waiting, and they keep waiting if HAProxy does not respond', async () => {
  let asked = 0
  let isServed = false
  const { queue, pool } = await queueFor(async () => {
    asked++
    if (!isServed) throw new Error('gone')
    return servedAt()
  })
  await queue.setPools([pool])
  const waiting = ask({ socketPath: pool.path })
  await until(() => asked >= 3)
  isServed = true
  expect(await waiting).toMatchObject({ status: 425 })
  const before = asked
  await new Promise(resolve => systemClock.after(100, () => resolve(undefined)))
  expect([asked, queue.countWaiting()]).toEqual([before, 0])
})

test('waiting requests return to HAProxy if their pool no longer holds requests', async () => {
  const { queue, pool } = await queueFor(async () => NOTHING)
  await queue.setPools([{ ...pool, name: 'x', path: '/nowhere/at/all.sock' }, pool])
  const waiting = ask({ socketPath: pool.path })
  await until(() => queue.countWaiting() === 1)
  await queue.setPools([])
  expect(await waiting).toMatchObject({ status: 425 })
})

/**
 * Starts a queue for a simulated HAProxy, whose current worker has PID 7. By default, `from` sends
 * requests as the old worker with PID 6.
 */
async function passing(addresses: () => readonly string[], more: Partial<QueuedPool> = {}) {
  const { queue, pool } = await queueFor(async () => servedAt(...addresses()))
  await queue.setPools([{ ...pool, ...more }])
  const headers = { 'x-muster-queue': '6', 'x-own': 'é', connection: 'keep-alive, x-hop', 'x-hop': '1' }
  return {
    queue,
    from: (o: Asked) => ask({ socketPath: pool.path }, { ...o, headers: { ...headers, ...o.headers } }),
  }
}

test('a forwarded request and its response are unchanged, except for hop-by-hop headers', async () => {
  const seen: string[][] = []
  const http = createServer((asked, response) => {
    seen.push(asked.rawHeaders)
    response.writeHead(201, ['Set-Cookie', 'a=1', 'Set-Cookie', 'b=2'])
    response.end()
  })
  const port = freshPort()
  await new Promise<void>(listening => http.listen(port, '127.0.196.33', listening))
  endings.push(async () => http.close())
  const { from } = await passing(() => [`127.0.196.33:${port}`])
  const host = { host: 'shop.example.org' }
  const response = await from({ method: 'POST', body: 'abc', chunked: true, headers: host })
  expect(response).toMatchObject({ status: 201, cookies: ['a=1', 'b=2'] })
  expect(seen[0]?.map(text => text.toLowerCase()).toSorted()).toEqual(
    ['host', 'shop.example.org', 'x-own', 'é', 'content-length', '3', 'connection', 'close'].toSorted(),
  )
})

test('if a server accepts a request but closes without responding, a GET is retried once, and a POST is never retried', async () => {
  const silent = await ledgerServer('127.0.196.34', response => void response.destroy())
  const good = await ledgerServer('127.0.196.35')
  const addressOf = ({ server }: typeof good) => `${server.ip}:${server.port}`
  let addresses = [addressOf(silent)]
  let looks = 0
  const { from } = await passing(() => (looks++, addresses))
  expect(await from({ method: 'POST', path: '/a', body: 'x' })).toMatchObject({ status: 502 })
  expect(await from({ path: '/b' })).toMatchObject({ status: 502 })
  expect(silent.executed).toEqual(['POST /a 1', 'GET /b 0', 'GET /b 0'])
  addresses = [`127.0.196.36:${freshPort()}`]
  const before = looks
  const waiting = from({ method: 'POST', path: '/c', body: 'x' })
  // The queue doesn't poll while it forwards a request. So after two polls, the request has failed to
  // connect and is waiting again.
  await until(() => looks >= before + 2)
  addresses = [addressOf(good)]
  expect(await waiting).toMatchObject({ status: 200 })
  expect(good.executed).toEqual(['POST /c 1'])
})

test('a server that does not respond in time causes a 504, and a 425 from a server becomes a 503', async () => {
  let open = 0
  const silent = await ledgerServer('127.0.196.37', response => {
    open++
    response.on('close', () => open--)
  })
  const early = await ledgerServer('127.0.196.38', response => void response.writeHead(425).end())
  let { server } = silent
  const address = () => [`${server.ip}:${server.port}`]
  const hurried = await passing(address, { forwardLimits: { connectMs: 250, responseMs: 300 } })
  expect(await hurried.from({ path: '/a' })).toMatchObject({ status: 504 })
  // Use a long timeout, so that it can't affect the following requests.
  const { from } = await passing(address, { forwardLimits: { connectMs: 250, responseMs: 600_000 } })
  const leaver = new AbortController()
  const left = from({ path: '/b', signal: leaver.signal }).catch(() => 'left')
  await until(() => silent.executed.includes('GET /b 0') && open === 1)
  leaver.abort()
  expect(await left).toBe('left')
  await until(() => open === 0)
  ;({ server } = early)
  expect(await from({ method: 'POST', path: '/c' })).toMatchObject({ status: 503, retryAfter: '1' })
  expect(early.executed).toEqual(['POST /c 0'])
})

test('requests from the current worker are handed back to it, and requests that cannot be forwarded get a 503', async () => {
  const { from } = await passing(() => ['127.0.196.39:9'])
  expect(await from({ headers: { 'x-muster-queue': '7' } })).toMatchObject({ status: 425 })
  expect(await from({ headers: { upgrade: 'websocket', connection: 'upgrade' } })).toMatchObject({
    status: 503,
  })
  const other = await passing(() => ['127.0.196.39:9'], { forwardLimits: undefined })
  expect(await other.from({})).toMatchObject({ status: 503, retryAfter: '1' })
})

test("clients get the application's cookies, but not HAProxy's cookie for the queue", async () => {
  const port = freshPort()
  const web = { ...LONG_TIMEOUTS, sticky: 'cookie' as const, check: QUICK_CHECK }
  const frontends = frontendsOf({ www: { bind: `${IP}:${port}`, pool: 'web' } })
  const { start, config } = await rig({ reloadSpacingMs: 1, frontends, pools: poolsOf({ web }) })
  const balancer = await start()
  const cookies = ['a=1; Path=/', 'b=2; Expires=Thu, 01 Jan 2037 00:00:00 GMT']
  const { server } = await ledgerServer('127.0.196.40', response => {
    if (response.req.url === '/with') response.setHeader('set-cookie', cookies)
    response.end()
  })
  const waiting = ['/with', '/without'].map(path => ask({ host: IP, port }, { path }))
  await until(() => balancer.status().pools[0]?.waiting === 2)
  await balancer.apply(
    {
      ...config,
      pools: poolsOf({ web: { ...web, timeouts: { ...LONG_TIMEOUTS.timeouts, queue: '6s' } } }),
    },
    ORDER,
  )
  balancer.setServers([server])
  const [withCookies, without] = await Promise.all(waiting)
  expect(withCookies).toMatchObject({ status: 200, cookies: [...cookies, ''] })
  expect(without).toMatchObject({ status: 200, cookies: [] })
})

test("the worker's PID and the addresses of the serving servers are parsed from HAProxy's responses", () => {
  expect(parseWorkerInfo('Name: HAProxy\nPid: 12\nUptime: 0d\nUptime_sec: 3\n')).toEqual({
    pid: 12,
    ageMs: 3_000,
  })
  for (const odd of ['', 'Pid: x\nUptime_sec: 1', 'Pid: 12'])
    expect(parseWorkerInfo(odd)).toBe(undefined)
  const rows = [
    'UP,1,0,1.2.3.4:5',
    'no check,2,0,[::1]:8',
    'UP 1/3,1,0,x',
    'DOWN,1,0,1.1.1.1:1',
    'UP,0,0,1.1.1.1:1',
  ]
  const csv = ['# status,weight,bck,addr', ...rows, 'no check,1,1,1.1.1.1:1', 'UP,1,0,unix', ''].join(
    '\n',
  )
  expect(parseServingAddresses(csv)).toEqual(['1.2.3.4:5', '[::1]:8', 'x', 'unix'])
  for (const odd of ['', 'No such proxy.', '# pxname,svname\nweb,slot1\n'])
    expect(parseServingAddresses(odd)).toEqual([])
})
