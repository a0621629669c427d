/**
 * Checks that the counters match what clients received. Each test compares them with a count on the
 * client side.
 */
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { connect, type Socket } from 'node:net'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { LONG_TIMEOUT_CHECK, Tier, type TierAgent, untilReady } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import { apiRequest } from '../../../src/cluster/api/index.ts'
import { curl, STATUS } from '../../support/drivers/site.ts'

/**
 * An application that responds to `/early/STATUS` without reading the upload. A request for `/close`
 * closes the connections that it left open.
 */
const APPLICATION = `
import { createServer } from 'node:net'
const open = []
const head = status => 'HTTP/1.1 ' + status + ' X\\r\\ncontent-length: 2\\r\\nconnection: close\\r\\n\\r\\n'
createServer(socket => socket.on('error', () => {}).once('data', data => {
  const [, path, status = 200] = / (\\/[a-z]*)\\/?(\\d+)?/.exec(data.toString('latin1', 0, 50))
  if (path === '/early') socket.pause().write(head(status) + 'ok')
  else if (path === '/half') socket.write(head(200) + 'o')
  else if (path !== '/hang') return socket.end(head(status) + 'ok')
  open.push(socket)
}).on('data', data => {
  if (data.includes('/close')) for (const other of open.splice(0)) other.destroy()
})).listen(process.env.PORT, process.env.HOST)`

async function siteOf(tier: Tier, settings: object = {}): Promise<TierAgent> {
  tier.webapp = join(tier.directory, 'app.mjs')
  writeFileSync(tier.webapp, APPLICATION)
  const lb = tier.balancer({}, {}, LONG_TIMEOUT_CHECK, settings)
  tier.backend('web-1', 2)
  await untilReady(lb, ['web-1'])
  return lb
}

function open(tier: Tier, localAddress = '127.0.8.1'): Socket {
  return connect({ host: tier.ip(1), port: tier.ports.site, localAddress }).on('error', () => undefined)
}

/**
 * Sends a request, and keeps its connection open.
 * @returns The first bytes of the response.
 */
async function send(tier: Tier, target: string, bodyBytes = 0): Promise<string> {
  const socket = open(tier)
  socket.write(`${target} HTTP/1.1\r\nhost: shop.test\r\ncontent-length: ${bodyBytes}\r\n\r\n`)
  socket.write(Buffer.alloc(bodyBytes))
  return String((await once(socket, 'data'))[0])
}

const recentOf = async ({ socket }: TierAgent) =>
  (await apiRequest(socket, 'GET /v1/report', {})).traffic?.recent
const historyOf = async ({ socket }: TierAgent) =>
  (await apiRequest(socket, 'GET /v1/metric-history', { range: '10m' })).series
const failuresOf = ({ socket }: TierAgent) => apiRequest(socket, 'GET /v1/failures', { range: '10m' })
const metricsOf = ({ socket }: TierAgent) => curl('--unix-socket', socket, 'http://agent/metrics')

/**
 * Sends two successful requests, one after the other, and waits for each to be counted. By then, all
 * earlier requests have been counted too.
 */
async function untilCounted(tier: Tier, lb: TierAgent): Promise<void> {
  for (let round = 0; round < 2; round++) {
    const before = (await historyOf(lb)).times?.responses ?? 0
    await curl('-H', 'Host: shop.test', tier.site)
    await eventually(
      () => historyOf(lb),
      ({ times }) => (times?.responses ?? 0) > before,
    )
  }
}

test.concurrent("refused connections count as failed, but requests for unknown domains or denied by the operator's rules don't", {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const bind = `${tier.ip(1)}:${tier.ports.site}`
  const lb = await siteOf(tier, {
    max_connections: 100,
    frontends: { http: { bind, routes: [{ host: 'shop.test', pool: 'web' }] } },
    extra: {
      defaults: 'timeout http-request 10m',
      frontends: { http: 'tcp-request connection reject if { src 127.0.9.9 }' },
      pools: { web: 'http-request deny deny_status 503 if { path /closed }' },
    },
  })
  await once(open(tier, '127.0.9.9').resume(), 'close').catch(() => undefined)
  expect(await curl(...STATUS, '-H', 'Host: shop.test', `${tier.site}closed`)).toBe('503 ')
  expect(await curl(...STATUS, '-H', 'Host: other.test', `${tier.site}lost`)).toBe('503 ')
  let refused = 0
  const sockets = Array.from({ length: 110 }, () => open(tier).resume())
  for (const socket of sockets) socket.on('close', () => refused++)
  await eventually(
    async () => ({ refused, failed: (await failuresOf(lb)).failed }),
    counts => counts.refused >= 30 && counts.failed === counts.refused,
  )
  const failed = refused
  await eventually(
    () => tier.ask(lb, 'status'),
    text =>
      new RegExp(
        `^${failed} of \\d+ requests failed .* HAProxy on lb .*connections. .status: degraded`,
      ).test(text),
  )
  for (const socket of sockets) socket.destroy()
  await untilCounted(tier, lb)

  expect(await failuresOf(lb)).toMatchObject({
    failed,
    others: 0,
    requests: [{ pool: '', count: failed, what: expect.stringContaining('refused the connection') }],
  })
  expect(await historyOf(lb)).toMatchObject({ requests: failed + 4, failed })
  expect(await recentOf(lb)).toMatchObject({
    total: { requests: failed + 4, failed },
    pools: { web: { requests: 3, failed: 0 } },
  })
  expect(await metricsOf(lb)).toContain(`muster_requests_failed_total{pool=""} ${failed}\n`)
})

test.concurrent('an early response to an upload is counted by its status, and a truncated response counts as failed', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const lb = await siteOf(tier)
  for (const status of [413, 413, 401, 302]) {
    expect(await send(tier, `POST /early/${status}`, 30e6)).toMatch(new RegExp(`^HTTP/1.1 ${status}`))
    await send(tier, 'GET /close')
  }
  await send(tier, 'GET /half')
  await send(tier, 'GET /close')
  await untilCounted(tier, lb)

  expect(await failuresOf(lb)).toMatchObject({ failed: 1, requests: [{ path: '/half' }] })
  expect(await recentOf(lb)).toMatchObject({ pools: { web: { failed: 1, clientErrors: 3 } } })
  const why = await apiRequest(lb.socket, 'GET /internal/facts', { what: 'web-1' })
  expect(why.servers[0]?.traffic).toMatchObject({ responseErrors: 1 })
})

test.concurrent('4xx responses are counted per pool, excluding clients that gave up, and the counts survive a restart', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  let lb = await siteOf(tier)
  for (const status of [404, 404, 400]) await send(tier, `GET /status/${status}`)
  const leaving = open(tier)
  leaving.write('GET /hang HTTP/1.1\r\nhost: shop.test\r\n\r\n')
  await eventually(
    () => historyOf(lb),
    ({ requests }) => requests === 4,
  )
  leaving.destroy()
  await untilCounted(tier, lb)

  const series = await historyOf(lb)
  expect(series).toMatchObject({ requests: 6, clientErrors: 3 })
  expect(series.points.some(point => point.clientErrors > 0)).toBe(true)
  expect(await metricsOf(lb)).toContain('muster_requests_client_errors_total{pool="web"} 3\n')

  await tier.ask(lb, 'handover')
  await lb.process.exited
  lb = tier.startAgain('lb', 1)
  const recent = await eventually(
    () => recentOf(lb),
    counts => counts !== undefined,
  )
  expect(recent?.pools['web']).toMatchObject({ requests: 6, clientErrors: 3 })
  expect(recent?.total.times?.responses).toBe(5)
})
