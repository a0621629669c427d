import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import {
  ask,
  linesOf,
  LONG_TIMEOUT_CHECK,
  Tier,
  type TierAgent,
  untilReady,
} from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import { apiRequest } from '../../../src/cluster/api/index.ts'
import { VERSION } from '../../../src/base/tools/index.ts'
import { whyText } from '../../../src/cli/commands/why.ts'

/** An application that responds after 30 ms. Paths that start with `/orders` get a 502. */
const APPLICATION = `require('node:http').createServer((request, response) => {
  if (request.url.startsWith('/orders')) response.statusCode = 502
  setTimeout(() => response.end(), 30)
}).listen(3000, process.env.HOST)`

const metricsOn = ({ socket }: TierAgent) =>
  apiRequest(socket, 'GET /v1/metric-history', { range: '10m' })
const reportOn = ({ socket }: TierAgent) => apiRequest(socket, 'GET /v1/report')

function startServer(tier: Tier, cluster: object): TierAgent {
  const command = [process.execPath, '-e', APPLICATION]
  const web = { command, env: { HOST: tier.ip(2) }, pool: 'web', port: 3000, ready: { http: '/' } }
  return tier.muster('web-1', 2, { cluster: { ...cluster, join: [tier.gossip(1)] }, services: { web } })
}

/**
 * Waits for the load balancer's first traffic sample, because requests before that sample aren't
 * counted.
 */
async function untilCounting(balancer: TierAgent): Promise<void> {
  await untilReady(balancer, ['web-1'])
  await eventually(
    () => metricsOn(balancer),
    ({ series }) => series.points.length > 0,
  )
}

function askTimes(times: number, url: (index: number) => string): Promise<string[]> {
  return Promise.all(Array.from({ length: times }, (_, index) => ask(url(index))))
}

test('the metrics cover both load balancers, lose no counts during a reload, and list the requests that failed', async () => {
  await using tier = await Tier.open()
  const cluster = { encrypt: randomBytes(32).toString('base64') }
  const lb = tier.balancer(cluster, {}, LONG_TIMEOUT_CHECK)
  const frontends = { http: { bind: `${tier.ip(3)}:8080`, pool: 'web' } }
  const other = tier.muster('lb-2', 3, {
    cluster: { ...cluster, join: [tier.gossip(1)] },
    balancer: { stats: false, frontends, pools: { web: { check: LONG_TIMEOUT_CHECK } } },
  })
  const web = startServer(tier, cluster)
  await Promise.all([untilCounting(lb), untilCounting(other)])

  // Keep sending requests during the reload. The last requests before the switch are counted only by
  // the old HAProxy worker.
  let sent = 0
  let isReloaded = false
  const reload = apiRequest(lb.socket, 'POST /v1/apply', { reload: true }).finally(
    () => (isReloaded = true),
  )
  while (!isReloaded) sent += (await askTimes(2, () => tier.site)).length
  await reload
  await askTimes(3, index => `http://${tier.ip(1)}:8080/orders/${index}?token=secret`)
  await askTimes(4, index => `http://${tier.ip(3)}:8080/orders/${index}`)

  const failures = await eventually(
    () => apiRequest(lb.socket, 'GET /v1/failures', { range: '10m', pool: 'web' }),
    ({ failed, others }) => failed === 7 && others === 0,
  )
  expect(failures).toMatchObject({
    missing: [],
    requests: [{ status: 502, method: 'GET', path: '/orders/*', server: 'web-1', count: 7 }],
  })
  const { series } = await eventually(
    () => metricsOn(other),
    ({ series: { requests, failed, times } }) =>
      requests >= sent + 7 && failed >= 7 && Number(times?.responses) >= sent,
  )
  expect(series).toMatchObject({ requests: sent + 7, failed: 7, times: { responses: sent } })
  expect(series.times?.medianMs).toBeGreaterThan(26)

  // The second load balancer has not served a successful response, so its response times must come from
  // the first.
  const { traffic } = await eventually(
    // Keep sending, because response times only cover the last few seconds.
    () => ask(tier.site).then(() => reportOn(other)),
    moment =>
      moment.traffic?.missing === undefined && moment.traffic?.pools['web']?.times !== undefined,
  )
  expect(Object.keys(traffic?.balancers ?? {}).sort()).toEqual(['lb', 'lb-2'])
  expect(Object.keys(traffic?.pools ?? {})).toEqual(['web'])
  expect(traffic?.pools['web']?.times?.medianMs).toBeGreaterThan(26)

  // A host that isn't a load balancer reports the failed requests too.
  const why = await eventually(
    () => apiRequest(web.socket, 'GET /v1/why', { what: 'web' }),
    report => report.failures?.[0]?.failed === 7,
  )
  expect(whyText(why, Date.now())).toMatch(
    /^7 requests failed in the last 10 m:\n {2}7× +502 +GET \/orders\/\* +web-1 /m,
  )
  const { hosts } = await eventually(
    () => apiRequest(lb.socket, 'GET /v1/hosts'),
    list => list.hosts.every(({ version }) => version === VERSION),
  )
  expect(hosts.map(({ name, role, ready }) => `${name} ${role} ${ready}`)).toEqual([
    'lb balancer 0',
    'lb-2 balancer 0',
    'web-1 server 1',
  ])

  expect((await reportOn(lb)).report.providers).toEqual([
    { name: 'cluster', state: 'ok', servers: 1, note: '' },
  ])

  await tier.signal('lb-2', 'STOP')
  await eventually(
    () => reportOn(lb),
    moment => moment.traffic?.missing?.[0]?.name === 'lb-2',
  )
  await tier.signal('lb-2', 'CONT')
})

test("the traffic history survives a killed agent, and the new agent doesn't count old requests again", {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const killed = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  startServer(tier, {})
  await untilCounting(killed)
  await askTimes(5, () => `${tier.site}orders`)
  const savedFailures = () =>
    linesOf(join(killed.directory, 's/traffic/1h.jsonl'))
      .flatMap(line => [...line.matchAll(/"\/orders","web-1",(\d+)/g)])
      .reduce((sum, [, count]) => sum + Number(count), 0)
  await eventually(savedFailures, count => count === 5)

  await tier.signal('lb', 'KILL')
  await askTimes(30, () => `${tier.site}orders`)
  const lb = tier.startAgain('lb', 1)
  await untilReady(lb, ['web-1'])

  // Failures from before the new agent started don't raise an alert.
  await eventually(
    () => lb.status(),
    ({ alerts }) => alerts?.length === 0,
  )
  for (const range of ['1h', '7d'] as const)
    expect((await apiRequest(lb.socket, 'GET /v1/failures', { range })).requests).toMatchObject([
      { path: '/orders', count: 5 },
    ])
})
