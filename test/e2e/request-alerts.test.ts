/** Requests that hang, time out or crash servers, and greedy visitors: `muster doctor` names each, with its setting. */
import { writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { findHaproxy } from '../../src/balancer/haproxy/index.ts'
import { curl, STATUS } from '../support/drivers/site.ts'
import { LONG_TIMEOUT_CHECK, Tier, type TierAgent, untilReady } from '../../lab/harness/tier.ts'
import { eventually } from '../../lab/harness/wait.ts'
import { apiRequest } from '../../src/cluster/api/index.ts'

const APPLICATION = `
import { appendFileSync } from 'node:fs'
import { createServer } from 'node:http'
createServer(({ url }, response) => {
  if (url === '/export') {
    appendFileSync(process.env.SERVER_LEDGER, 'crash\\n')
    throw new Error('cannot export')
  }
  if (url === '/login') response.setHeader('set-cookie', 'x'.repeat(20_000))
  if (url === '/report') response.write('x', () => setTimeout(() => response.destroy(), 100))
  else if (url === '/stream') response.write('x')
  else if (url !== '/hang') response.end()
}).listen(process.env.PORT, process.env.HOST)`

/** Answers each call at once, with the gRPC status that its path names. */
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

/** Repeats `act` until `muster doctor` has a sentence that fits. */
function untilDoctorSays(
  lb: TierAgent,
  sentence: RegExp,
  act = async (): Promise<unknown> => undefined,
) {
  const sentences = async () => {
    await act()
    const { answer, also } = await apiRequest(lb.socket, 'GET /v1/why')
    return [answer, ...also].map(alert => alert.sentence)
  }
  return eventually(sentences, all => all.some(text => sentence.test(text)))
}

test.concurrent('requests that hang are an outage, although the health check passes', async () => {
  await using tier = await Tier.open()
  const lb = await siteOf(tier, 1)
  const giveUp = () => Promise.all([1, 2, 3, 4].map(() => curl('--max-time', '2', `${tier.site}hang`)))
  await untilDoctorSays(lb, /requests for pool web failed.*Clients gave up on GET \/hang after/, giveUp)
  await eventually(
    () => apiRequest(lb.socket, 'GET /v1/summary'),
    ({ summary }) => summary?.status === 'outage' && summary.detail.includes('GET /hang'),
  )
})

test.concurrent('a new agent knows of a request that has failed just before its start', {
  tags: 'long',
}, async () => {
  await using tier = await Tier.open()
  let lb = await siteOf(tier, 1)
  // On a busy machine, a start can take longer than the status looks back. Then this is repeated.
  const failWithoutAgent = async () => {
    await tier.ask(lb, 'handover')
    await lb.process.exited
    expect(await curl(...STATUS, `${tier.site}login`)).toBe('502 ')
    lb = tier.startAgain('lb', 1)
    const { summary } = await eventually(
      () => apiRequest(lb.socket, 'GET /v1/summary'),
      response => response.summary !== undefined,
    )
    return summary
  }
  await eventually(failWithoutAgent, summary => summary?.status === 'outage')
  await untilDoctorSays(lb, /^GET \/login got a 502/)
  await eventually(
    () => curl(tier.site).then(() => apiRequest(lb.socket, 'GET /v1/summary')),
    ({ summary }) => summary?.status === 'ok',
  )
})

test.concurrent('doctor names timeouts.server, an unlisted proxy, and the address that has the connections', {
  tags: 'long',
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
    /^POST \/hang got no response in 2 s.*balancer\.pools\.web\.timeouts\.server$/,
  )
  // HAProxy 3.0 logs a cut stream just as one whose client has left.
  if (!(await findHaproxy()).version.startsWith('3.0'))
    await untilDoctorSays(lb, /^GET \/stream was cut after .*balancer\.pools\.web\.timeouts\.server$/)

  const proxied = () =>
    curl('--interface', '127.0.9.1', '-H', 'X-Forwarded-For: 203.0.113.1', tier.site)
  await untilDoctorSays(lb, /X-Forwarded-For, from 127\.0\.9\.1\..*balancer\.trusted_proxies$/, proxied)

  const target = { host: tier.ip(1), port: tier.ports.site, localAddress: '127.0.8.1' }
  const sockets = Array.from({ length: 100 }, () => connect(target).on('error', () => undefined))
  await untilDoctorSays(lb, /of its 100 connections, and 127\.0\.8\.1 has [78]\d of them/)
  for (const socket of sockets) socket.destroy()
})

test.concurrent('a GET crashes two of three servers, the same GET again crashes one, and doctor names it', async () => {
  await using tier = await Tier.open()
  const lb = await siteOf(tier, 3)
  const crash = async () => [await curl(...STATUS, `${tier.site}export`), tier.executed().length]
  expect(await crash()).toEqual(['502 ', 2])
  await untilDoctorSays(lb, /^GET \/export may crash the servers of pool web/)
  expect(await crash()).toEqual(['502 ', 3])
})

test.concurrent('requests that a tarpit of the operator catches are not listed as failed', async () => {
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

test.concurrent('a response that the server breaks off is named, and its status 200 is not', async () => {
  await using tier = await Tier.open()
  const lb = await siteOf(tier, 1)
  const { summary } = await eventually(
    () => curl(`${tier.site}report`).then(() => apiRequest(lb.socket, 'GET /v1/summary')),
    ({ summary }) => summary?.detail.includes('broke off its response to GET /report') === true,
  )
  expect(summary?.detail).not.toContain('200')
})

test.concurrent('gRPC calls that fail by the fault of the server are an outage, although their HTTP status is 200', async () => {
  await using tier = await Tier.open()
  const lb = await siteOf(tier, 1, { pools: { web: { protocol: 'h2' } } }, GRPC_APPLICATION)
  const call = (method: string) =>
    curl('--http2-prior-knowledge', '--data', 'x', `${tier.site}shop.Cart/${method}`)
  await call('Find') // NOT_FOUND is a response
  const { summary } = await eventually(
    () => call('Add').then(() => apiRequest(lb.socket, 'GET /v1/summary')),
    ({ summary }) => summary?.status === 'outage' && summary.detail.includes('POST /shop.Cart/Add'),
  )
  expect(summary?.detail).not.toMatch(/Find|200/)
  await eventually(
    () => tier.ask(lb, 'logs', 'access'),
    text => /Cart\/Add 200 .* grpc-status=14/.test(text),
  )
})
