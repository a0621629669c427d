/**
 * Tests outlier detection, which judges a server by its responses. A server that hangs or returns
 * errors is replaced, but a server that is only busy stays in rotation.
 */
import { request } from 'node:http'
import { connect } from 'node:net'
import { text } from 'node:stream/consumers'
import { expect, test } from 'vitest'
import { get } from '../../../src/sandbox/drivers/get.ts'
import { loadOn, poolOf, readyIn, Tier, type TierAgent } from '../../harness/tier.ts'
import { eventually, until } from '../../harness/wait.ts'
import { apiRequest } from '../../../src/cluster/api/index.ts'

/**
 * An application with a single worker. Each request, including a health check, occupies the worker for
 * `WORK_MS` milliseconds. These paths are special:
 * - `/block` blocks the event loop forever.
 * - `/break` turns all later responses into errors.
 * - `/hold` occupies the worker until `/release` is requested.
 * - `/stream` doesn't need the worker.
 */
const APP = `
let status = 200, worker = Promise.resolve(), release, started = 0
http.createServer(({ url }, response) => {
  response.setHeader('x-backend-name', process.pid)
  if (url === '/block') Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0)
  if (url === '/break') status = 500
  if (url === '/stream') return response.write('data: 1\\n\\n')
  if (url === '/release') return response.end(String(release?.() ?? started))
  if (url === '/job') started++
  const work = done => (url === '/hold' ? (release = done) : setTimeout(done, process.env.WORK_MS))
  worker = worker.then(() => new Promise(work)).then(() => response.writeHead(status).end(String(started)))
}).listen(process.env.PORT, process.env.HOST)`

function startHost(tier: Tier, host: number, more: object = {}, workMs = 0): TierAgent {
  const env = { HOST: tier.ip(host), WORK_MS: String(workMs) }
  const usual = { command: [process.execPath, '-e', APP], env, pool: 'web', port: 'auto' }
  const web = { ...usual, ready: { http: '/' }, stop: { timeout: '1s' }, ...more }
  return tier.muster(`host-${host}`, host, { cluster: { join: [tier.gossip(1)] }, services: { web } })
}

function startBalancer(tier: Tier, web: object = {}): TierAgent {
  const frontends = { http: { bind: `${tier.ip(1)}:8080`, pool: 'web' } }
  const balancer = { stats: false, frontends, pools: { web } }
  return tier.muster('lb', 1, { node: { tags: { role: 'balancer' } }, balancer })
}

/**
 * Waits until `count` servers are in rotation.
 * @returns The addresses of the pool's servers, as URLs.
 */
async function untilServing(lb: TierAgent, count: number): Promise<string[]> {
  await eventually(
    () => readyIn(lb),
    ready => ready.length === count,
  )
  return (await poolOf(lb)).map(({ address }) => `http://${address}/`)
}

async function untilReplaced(lb: TierAgent, url: string, count: number): Promise<void> {
  await eventually(
    () => poolOf(lb),
    pool =>
      pool.filter(({ state, address }) => state === 'ready' && !url.includes(address)).length === count,
  )
}

const detectionsOf = async (lb: TierAgent) => (await lb.status()).balancer?.detections?.join() ?? ''

test.concurrent.each([
  ['block', 'is not answering any requests', 'hung', {}],
  ['break', 'is returning errors', 'failing', { scale: 2 }],
])(
  'a server that misbehaves after a request for /%s is ejected, reported and replaced',
  async (path, fault, cause, more) => {
    await using tier = await Tier.open()
    const lb = startBalancer(tier)
    const hosts = [2, 3].map(host => startHost(tier, host, more))
    const [url = ''] = await untilServing(lb, 2)
    await using _ = loadOn(tier, { ratePerSecond: 20, timeoutMs: 2_000 })
    void get(url + path).catch(() => undefined)
    await until(async () => (await detectionsOf(lb)).includes(`${fault}: it gets no new requests`))
    expect(JSON.stringify(await apiRequest(lb.socket, 'GET /v1/why'))).toContain('"code":"outlier"')
    await untilReplaced(lb, url, 2)
    const services = (await Promise.all(hosts.map(host => host.status()))).flatMap(
      ({ services }) => services,
    )
    expect(services.map(({ why }) => why?.['cause']?.code)).toContain(cause)
  },
)

test.concurrent('servers stay in rotation while their HTTP health checks are queued behind a traffic surge', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const lb = startBalancer(tier, { check: { http: '/' } })
  for (const host of [2, 3]) startHost(tier, host, {}, 100)
  await untilServing(lb, 2)
  const responses = await Promise.all(Array.from({ length: 120 }, () => get(tier.site)))
  expect(responses.filter(({ status }) => status !== 200)).toEqual([])
  const checks = await apiRequest(lb.socket, 'GET /v1/history', { kind: ['check'] })
  expect(JSON.stringify(checks)).not.toContain('"after":"down"')
})

test.concurrent("with `concurrency`, requests queue in the load balancer, and streams don't count toward the limit", async () => {
  await using tier = await Tier.open()
  const lb = startBalancer(tier)
  startHost(tier, 2, { scale: { min: 1, max: 1, concurrency: 1 } })
  const [url = ''] = await untilServing(lb, 1)
  const queued = async () => {
    const csv = await text(connect(`${lb.directory}/r/haproxy.sock`).end('show stat web 2 -1\n'))
    return Number(csv.split('\n')[1]?.split(',')[2])
  }
  const held = get(`${tier.site}hold`)
  const visitors = Array.from({ length: 20 }, () => new AbortController())
  await until(async () => (await get(url, AbortSignal.timeout(200)).catch(() => 'held')) === 'held')
  for (const { signal } of visitors) get(`${tier.site}job`, signal).catch(() => undefined)
  await until(async () => (await queued()) > 0)
  for (const visitor of visitors) visitor.abort()
  await until(async () => (await queued()) === 0)
  await get(`${url}release`)
  await held
  expect(Number((await get(tier.site)).body), 'jobs that were begun').toBeLessThan(20)

  const streams = Array.from({ length: 20 }, () =>
    request(`${tier.site}stream`, { agent: false }).end(),
  )
  await Promise.all(streams.map(stream => new Promise(begun => stream.once('response', begun))))
  expect(await get(tier.site)).toMatchObject({ status: 200 })
  for (const stream of streams) stream.on('error', () => undefined).destroy()
})
