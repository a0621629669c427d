/**
 * Checks that `muster doctor` reports requests that hang, time out or crash servers, and clients that
 * hold too many connections, each with the relevant setting.
 */
import { writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { findHaproxy } from '../../../src/balancer/haproxy/index.ts'
import { curl, STATUS } from '../../support/drivers/site.ts'
import { LONG_TIMEOUT_CHECK, Tier, type TierAgent, untilReady } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import { alertText } from '../../../src/base/tools/index.ts'
import { apiRequest, type Status } from '../../../src/cluster/api/index.ts'

const APPLICATION = `
import { appendFileSync } from 'node:fs'
import { createServer } from 'node:http'
createServer(({ url }, response) => {
  if (url === '/export') {
    appendFileSync(process.env.SERVER_LEDGER, 'crash\\n')
    throw new Error('cannot export')
  }
  if (url.startsWith('/login')) response.setHeader('set-cookie', 'x'.repeat(20_000))
  if (url === '/report') response.write('x', () => setTimeout(() => response.destroy(), 100))
  else if (url === '/stream') response.write('x')
  else if (url !== '/hang') response.end()
}).listen(process.env.PORT, process.env.HOST)`

/**
 * An application that responds to each call immediately, with a gRPC status that depends on the path.
 */
const GRPC_APPLICATION = `
import { createServer } from 'node:http2'
createServer().on('stream', (stream, headers) => {
  const status = { '/shop.Cart/Add': 14, '/shop.Cart/Find': 5 }[headers[':path']] ?? 0
  stream.on('error', () => {}).respond({ ':status': 200, 'grpc-status': status }, { endStream: true })
}).listen(process.env.PORT, process.env.HOST)`

async function siteOf(
  tier: Tier,
  serverCount: number,
  settings: object = {},
  application = APPLICATION,
): Promise<TierAgent> {
  tier.webapp = join(tier.directory, 'app.mjs')
  writeFileSync(tier.webapp, application)
  const lb = tier.balancer({}, {}, LONG_TIMEOUT_CHECK, settings)
  const names = Array.from({ length: serverCount }, (_, index) => `web-${index + 1}`)
  for (const [index, name] of names.entries()) tier.backend(name, index + 2)
  await untilReady(lb, names)
  return lb
}

/** Repeats `act` until one of the alerts that `muster doctor` shows matches `sentence`. */
function untilDoctorSays(
  lb: TierAgent,
  sentence: RegExp,
  act = async (): Promise<unknown> => undefined,
) {
  const sentences = async () => {
    await act()
    return (await apiRequest(lb.socket, 'GET /v1/why')).alerts.map(alertText)
  }
  return eventually(sentences, all => all.some(text => sentence.test(text)))
}

/** Sends a request from each of four client addresses. */
function fromVisitors(...args: string[]) {
  return Promise.all([1, 2, 3, 4].map(last => curl('--interface', `127.0.7.${last}`, ...args)))
}

/**
 * Repeats `act` until the site has the given status.
 * @returns The alert that the status summary leads with.
 */
async function untilStatus(lb: TierAgent, status: Status, act: () => Promise<unknown>) {
  const { summary } = await eventually(
    () => act().then(() => apiRequest(lb.socket, 'GET /v1/summary')),
    response => response.summary?.status === status,
  )
  return summary?.alert
}

test.concurrent('requests that hang are reported as an outage, even though the health check passes', async () => {
  await using tier = await Tier.open()
  const lb = await siteOf(tier, 1)
  const alert = await untilStatus(lb, 'outage', () =>
    fromVisitors('--max-time', '2', `${tier.site}hang`),
  )
  expect(alert?.description).toMatch(
    /requests for pool web failed.*Clients gave up on GET \/hang after/,
  )
})

test.concurrent('doctor reports server timeouts, a proxy missing from trusted_proxies, and a client that holds most connections', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const pools = { web: { check: LONG_TIMEOUT_CHECK, timeouts: { server: '2s' } } }
  const extra = { defaults: 'timeout http-request 10m' }
  const lb = await siteOf(tier, 1, { pools, max_connections: 100, extra })
  await Promise.all([
    curl('--data', 'x', `${tier.site}hang`),
    curl(`${tier.site}stream`),
    curl(`${tier.site}login`),
  ])
  await untilDoctorSays(lb, /^GET \/login got a 502.*tune\.bufsize/)
  await untilDoctorSays(
    lb,
    /^POST \/hang got no response within 2 s.*balancer\.pools\.web\.timeouts\.server$/,
  )
  // HAProxy 3.0 logs a stream that timed out in the same way as a stream whose client disconnected.
  if (!(await findHaproxy()).version.startsWith('3.0'))
    await untilDoctorSays(
      lb,
      /^GET \/stream was aborted after .*balancer\.pools\.web\.timeouts\.server$/,
    )

  const proxied = () =>
    curl('--interface', '127.0.9.1', '-H', 'X-Forwarded-For: 203.0.113.1', tier.site)
  await untilDoctorSays(lb, /from 127\.0\.9\.1 .*X-Forwarded-For.*balancer\.trusted_proxies$/, proxied)

  const target = { host: tier.ip(1), port: tier.ports.site, localAddress: '127.0.8.1' }
  const sockets = Array.from({ length: 100 }, () => connect(target).on('error', () => undefined))
  await untilDoctorSays(lb, /of its 100 connections, and 127\.0\.8\.1 holds [78]\d of them/)
  for (const socket of sockets) socket.destroy()
})

test.concurrent('a GET that crashes servers reaches two of three the first time and only one the next time, and doctor reports it', async () => {
  await using tier = await Tier.open()
  const lb = await siteOf(tier, 3)
  const crash = async () => [await curl(...STATUS, `${tier.site}export`), tier.executed().length]
  expect(await crash()).toEqual(['502 ', 2])
  await untilDoctorSays(lb, /^GET \/export may be crashing the servers of pool web/)
  expect(await crash()).toEqual(['502 ', 3])
})

test.concurrent("requests that are caught by the operator's tarpit rule aren't listed as failed", async () => {
  await using tier = await Tier.open()
  const lines = 'timeout tarpit 1ms\nhttp-request tarpit if { path /wp-login }'
  const lb = await siteOf(tier, 1, { extra: { pools: { web: lines } } })
  expect(await curl(...STATUS, `${tier.site}wp-login`)).toBe('500 ')
  await curl(`${tier.site}login`)
  const why = await eventually(
    () => tier.ask(lb, 'why', 'web').catch(String),
    text => text.includes('GET /login'),
  )
  expect(why).not.toContain('/wp-login')
})

test.concurrent('an alert reports a response that the server aborted', async () => {
  await using tier = await Tier.open()
  const lb = await siteOf(tier, 1)
  const alert = await untilStatus(lb, 'degraded', () => curl(`${tier.site}report`))
  expect(alert?.description).toContain('aborted its response to GET /report')
})

test.concurrent('gRPC calls that fail with a server error are reported as an outage, even though their HTTP status is 200', async () => {
  await using tier = await Tier.open()
  const lb = await siteOf(tier, 1, { pools: { web: { protocol: 'h2' } } }, GRPC_APPLICATION)
  const call = (method: string) =>
    fromVisitors('--http2-prior-knowledge', '--data', 'x', `${tier.site}shop.Cart/${method}`)
  await call('Find') // NOT_FOUND is a regular response, not a failure of the server.
  const alert = await untilStatus(lb, 'outage', () => call('Add'))
  expect(alert?.description).toContain('POST /shop.Cart/Add')
  expect(alert?.description).not.toContain('Find')
  await eventually(
    () => tier.ask(lb, 'logs', 'access'),
    text => /Cart\/Add 200 .* grpc-status=14/.test(text),
  )
})
