/** Tests the requests that reach an old HAProxy worker, which never learns of new servers. */
// @module-tag system
import { once } from 'node:events'
import { Agent, type IncomingMessage, request, type RequestOptions } from 'node:http'
import { connect, createServer } from 'node:http2'
import { Agent as TlsAgent } from 'node:https'
import type { Socket } from 'node:net'
import { text } from 'node:stream/consumers'
import { afterEach, expect, test } from 'vitest'
import { until } from '../../../test/harness/wait.ts'
import { endAll, endings, freshPort, web } from '../../../test/support/drivers/haproxy-rig.ts'
import { SITE_IP, siteWith } from '../../../test/support/drivers/site.ts'
import { systemClock } from '../../base/tools/index.ts'
import { socketPaths } from './config/config.ts'
import { queryProcesses } from './drivers/haproxy-process.ts'
import { askMaster } from './drivers/runtime-socket.ts'

afterEach(endAll)

type Site = Awaited<ReturnType<typeof siteWith>>

const CLIENT_IP = '127.0.21.77'
const UPLOAD = 'x'.repeat(100_000)
const UPGRADE = { connection: 'upgrade', upgrade: 'websocket' }
/** The example from RFC 6455, section 1.3. */
const WEB_SOCKET = { key: 'dGhlIHNhbXBsZSBub25jZQ==', accept: 's3pPLMBiTxaQ9kYGzzhZRbK+xOo=' }
const KINDS = {
  get: { method: 'GET', body: '', headers: {} },
  form: { method: 'POST', body: 'x', headers: {} },
  upload: { method: 'POST', body: UPLOAD, headers: {} },
  chunked: { method: 'POST', body: UPLOAD, headers: { 'transfer-encoding': 'chunked' } },
  webSocket: { method: 'GET', body: '', headers: { ...UPGRADE, 'sec-websocket-key': WEB_SOCKET.key } },
}
type Kind = (typeof KINDS)[keyof typeof KINDS]

/** Starts a server that responds with its name and with what it has received. */
async function release(name: string, ip: string) {
  const describe = ({ headers }: IncomingMessage, body: string) =>
    [name, body.length, headers['x-forwarded-proto'], headers['x-forwarded-for']].join(' ')
  const started = await web(ip, freshPort(), (asked, response) => {
    void text(asked).then(body => response.end(describe(asked, body)))
  })
  started.http.on('upgrade', (asked: IncomingMessage, socket: Socket) => {
    socket.write('HTTP/1.1 101 OK\r\nconnection: upgrade\r\nupgrade: websocket\r\n')
    socket.write(`sec-websocket-accept: ${WEB_SOCKET.accept}\r\n\r\n`)
    socket.once('data', () => socket.end(describe(asked, '')))
  })
  return started
}

/** Returns a function that sends requests over one keep-alive connection, and returns their bodies. */
function clientOf(site: Site, scheme: 'http' | 'https') {
  const options = { keepAlive: true, localAddress: CLIENT_IP, rejectUnauthorized: false }
  const agent = scheme === 'http' ? new Agent(options) : new TlsAgent(options)
  endings.push(async () => agent.destroy())
  const port = scheme === 'http' ? site.port : site.tlsPort
  const target: RequestOptions = { agent, protocol: `${scheme}:`, host: SITE_IP, port }
  return async ({ method, headers, body }: Kind) => {
    const sent = request({ ...target, method, headers }).end(body)
    if (!('upgrade' in headers)) return text((await once(sent, 'response'))[0] as IncomingMessage)
    return new Promise<string>(resolve => {
      sent.on('response', response => resolve(text(response)))
      sent.on('upgrade', (_, socket) => socket.write('ping', () => resolve(text(socket))))
    })
  }
}

/** Reloads HAProxy, and waits until the replaced worker has been told to stop. */
async function reload({ balancer, config }: Site): Promise<void> {
  const { master } = socketPaths(config)
  const { workerPid = 0 } = await queryProcesses(master, systemClock)
  await balancer.apply(undefined, { actor: 'a test', causes: [], reload: true })
  await untilStopping(master, workerPid)
}

async function untilStopping(master: string, pid: number): Promise<void> {
  const ask = () => askMaster(master, `@!${pid} show info`, { timeoutMs: 2_000, clock: systemClock })
  await until(async () => !(await ask()).includes('Stopping: 0'))
}

test('every kind of request on a connection from before two reloads reaches the current server', async () => {
  const [before, after] = [await release('old', '127.0.21.2'), await release('new', '127.0.21.3')]
  const site = await siteWith([before.server])
  const cases = (['http', 'https'] as const).flatMap(scheme =>
    Object.values(KINDS).map(kind => ({ scheme, kind, send: clientOf(site, scheme) })),
  )
  for (const { send } of cases) await send(KINDS.get)
  await reload(site)
  await reload(site)
  // The removed server keeps running, like the previous release at the end of a deploy.
  site.balancer.setServers([{ ...before.server, liveness: 'withdrawn' }, after.server])
  const ready = () => site.balancer.status().pools[0]?.servers.filter(({ state }) => state === 'ready')
  await until(
    () =>
      ready()
        ?.map(({ name }) => name)
        .join() === after.server.name,
  )
  await site.balancer.whenIdle()
  expect(await Promise.all(cases.map(({ kind, send }) => send(kind)))).toEqual(
    cases.map(({ scheme, kind }) => `new ${kind.body.length} ${scheme} ${CLIENT_IP}`),
  )
  await until(() => site.requests().length >= 2 * cases.length)
  expect(site.requests().slice(cases.length)).toMatchObject(
    cases.map(() => ({
      pool: 'web',
      server: after.server.name,
      client: CLIENT_IP,
      host: SITE_IP,
      id: expect.stringMatching(/^[\da-f-]{36}$/) as string,
    })),
  )
})

test('an HTTP/2 stream keeps its trailers when it is forwarded to the current worker', async () => {
  const { server } = await web('127.0.21.2')
  const port = freshPort()
  const echo = createServer((asked, response) => {
    response.addTrailers({ 'grpc-status': '0' })
    asked.pipe(response)
  })
  echo.on('session', session => endings.push(async () => session.destroy()))
  endings.push(async () => echo.close())
  await once(echo.listen(port, server.ip), 'listening')
  // A reload closes idle HTTP/2 connections, so only a stream that is already under way reaches an old
  // worker. The test can't time that, and makes the worker forward to itself instead.
  const extra = { frontends: { www: ['http-request set-var(txn.muster_has_successor) int(1)'] } }
  const site = await siteWith([{ ...server, port }], { pools: { web: { protocol: 'h2' } }, extra })
  const client = connect(site.https, { rejectUnauthorized: false })
  endings.push(async () => client.destroy())
  const call = client.request({ ':method': 'POST', 'content-type': 'application/grpc', te: 'trailers' })
  const trailers = once(call, 'trailers')
  expect(await text(call.end('message'))).toBe('message')
  expect((await trailers)[0]).toMatchObject({ 'grpc-status': '0' })
})

test('an upload that is already waiting for a server during a reload reaches a new server', async () => {
  const pools = { web: { hold: { time: '100s' }, timeouts: { server: '2m' } } }
  const site = await siteWith([], { pools })
  const kinds = [KINDS.upload, KINDS.chunked]
  const responses = Promise.all(kinds.map(kind => clientOf(site, 'http')(kind)))
  const { master } = socketPaths(site.config)
  const sessions = () => askMaster(master, '@1 show sess', { timeoutMs: 2_000, clock: systemClock })
  await until(async () => (await sessions()).match(/be=web\.unsafe/g)?.length === kinds.length)
  await reload(site)
  await site.setServers([(await release('new', '127.0.21.3')).server])
  expect(await responses).toEqual(kinds.map(() => `new ${UPLOAD.length} http ${CLIENT_IP}`))
})

test('a worker that has no successor serves its last requests itself', async () => {
  const site = await siteWith([(await release('old', '127.0.21.2')).server])
  const send = clientOf(site, 'http')
  await send(KINDS.get)
  const { master } = socketPaths(site.config)
  const { workerPid = 0 } = await queryProcesses(master, systemClock)
  await site.balancer.stop({ keepHaproxy: true })
  process.kill(workerPid, 'SIGUSR1')
  await untilStopping(master, workerPid)
  expect(await send(KINDS.upload)).toBe(`old ${UPLOAD.length} http ${CLIENT_IP}`)
})

test("a pool's own rules keep seeing the variables that its frontend's rules have set", async () => {
  const extra = {
    frontends: { www: ['http-request set-var(txn.is_banned) int(1) if METH_POST'] },
    pools: { web: ['http-request deny if { var(txn.is_banned) -m found }'] },
  }
  const site = await siteWith([(await release('old', '127.0.21.2')).server], { extra })
  const send = clientOf(site, 'http')
  await send(KINDS.get)
  await reload(site)
  expect(await send(KINDS.form)).toContain('403 Forbidden')
})
