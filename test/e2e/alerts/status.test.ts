import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import {
  ask,
  linesOf,
  loadOn,
  LONG_TIMEOUT_CHECK,
  siteTemplate,
  Tier,
  type TierAgent,
  untilReady,
} from '../../harness/tier.ts'
import { runDeploy } from '../../harness/releases.ts'
import { eventually } from '../../harness/wait.ts'
import { apiRequest } from '../../../src/cluster/api/index.ts'

const statusOn = async ({ socket }: TierAgent) => (await apiRequest(socket, 'GET /v1/summary')).summary

test('every host shows the same status, and the notify command runs when an outage starts and when it is resolved', async () => {
  await using tier = await Tier.open()
  const told = join(tier.directory, 'told')
  const notify = `echo "$NOTIFY_STATUS_BEFORE > $NOTIFY_STATUS: $NOTIFY_SUMMARY" >> ${told}`
  const lb = tier.balancer({}, { notify }, LONG_TIMEOUT_CHECK)
  const web = tier.backend('web-1', 2)
  await untilReady(lb, ['web-1'])
  // Only the second load balancer has the pool `api`, which has no servers.
  const frontends = { http: { bind: `${tier.ip(3)}:8080`, pool: 'api' } }
  const balancer = {
    stats: false,
    frontends,
    pools: { web: { check: LONG_TIMEOUT_CHECK }, api: { hold: { time: '0s' } } },
  }
  const other = tier.muster('lb-2', 3, { cluster: { join: [tier.gossip(1)] }, balancer })
  await using load = loadOn(tier, { url: `http://${tier.ip(3)}:8080/`, ratePerSecond: 10 })

  const summary = String.raw`(api: )?[\d,]+ of [\d,]+ requests failed in the last 5 minutes\. Pool api has no server\.`
  await eventually(
    () => linesOf(told),
    lines => lines.some(line => new RegExp(`> outage: ${summary}$`).test(line)),
  )
  const duringMs = Date.now()
  // Poll, because a host asks the load balancers for the status and ignores responses that arrive late.
  const untilStatus = (agent: TierAgent, wanted: RegExp) =>
    eventually(
      () => tier.ask(agent, 'status'),
      text => wanted.test(text),
    )
  const detail = String.raw`\ncritical, for \d+ [sm](, reported by lb-2)?: Pool api has no server\.\n.*in rotation.*\n  Next: .*muster why api`
  for (const agent of [lb, other, web])
    await untilStatus(agent, new RegExp(String.raw`^${summary} \(status: outage\)\n${detail}`))
  await expect(tier.ask(lb, 'doctor')).rejects.toThrow(/«pool api has no server.*» \(says lb-2\)/)
  expect(await tier.ask(lb, 'history', '--kind', 'alert')).toMatch(
    /status outage .*critical: Pool api has no server/,
  )

  await load.stop()
  await tier.signal('lb-2', 'TERM')
  await eventually(
    () => linesOf(told),
    lines => / > ok: Resolved: /.test(lines.at(-1) ?? ''),
  )

  const { report } = await apiRequest(lb.socket, 'GET /v1/report', { at: duringMs })
  expect(report).toMatchObject({ status: 'outage', pools: [{ servers: [{ name: 'web-1' }] }] })
  expect(report.alerts.map(({ code }) => code)).toContain('pool-empty')
  expect(await tier.ask(lb, 'notify', '--test')).toContain('ran its notify command')
  expect(linesOf(told).at(-1)).toBe('ok > ok: This is a test of muster notify.')
  await expect(tier.ask(web, 'notify', '--test')).rejects.toThrow('balancer')

  await tier.ask(lb, 'drain', 'web-1', '--force', '--reason', 'test')
  await untilStatus(
    web,
    /^This host is drained\. To undo: muster drain --undo web-1\nSERVER .*\nweb-1 +all .* test$/m,
  )
})

test("with a custom template, a backend's requests count toward its pool, and requests for a statistics page don't count", async () => {
  await using tier = await Tier.open()
  const template = join(tier.directory, 'template')
  const page = `listen page\n  bind ${tier.ip(1)}:9000\n  mode http\n  stats uri /stats\n`
  writeFileSync(template, `${siteTemplate(tier).replaceAll('backend web', 'backend nodes')}\n${page}`)
  const lb = tier.muster('lb', 1, { balancer: { template } })
  await eventually(
    () => statusOn(lb),
    summary => summary !== undefined,
  )

  expect(await ask(`http://${tier.ip(1)}:9000/favicon.ico`)).toBe('status 503')
  expect(await ask(`http://${tier.ip(1)}:8080/`)).toBe('status 503')

  await eventually(
    () => apiRequest(lb.socket, 'GET /v1/metric-history', { range: '10m' }),
    ({ series }) => series.failed === 1,
  )
  const { series } = await apiRequest(lb.socket, 'GET /v1/metric-history', {
    range: '10m',
    pool: 'web',
  })
  expect(series).toMatchObject({ requests: 1, failed: 1 })
})

test('two load balancers send only one notification for a worker that keeps crashing, and both show the alert', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const told = join(tier.directory, 'told')
  const notify = `echo "$NOTIFY_STATUS: $NOTIFY_SUMMARY" >> ${told}`
  const lb = tier.balancer({}, { notify }, LONG_TIMEOUT_CHECK)
  const cluster = { join: [tier.gossip(1)] }
  const frontends = { http: { bind: `${tier.ip(3)}:8080`, pool: 'web' } }
  const balancer = { stats: false, frontends, pools: { web: { check: LONG_TIMEOUT_CHECK } } }
  const other = tier.muster('lb-2', 3, { cluster, balancer, notify })
  tier.backend('web-1', 2)
  for (const agent of [lb, other]) await untilReady(agent, ['web-1'])
  const jobs = { command: ['sh', '-c', 'sleep 3; exit 1'] }
  tier.muster('worker', 4, { cluster, services: { jobs } })

  await eventually(
    () => linesOf(told),
    lines => lines.some(line => /jobs .* on worker/.test(line)),
  )
  for (const agent of [lb, other]) {
    expect(await statusOn(agent)).toMatchObject({ status: 'degraded' })
    const crashed = [{ code: 'crashed', labels: { subject: 'jobs' } }]
    expect((await agent.status()).alerts).toMatchObject(crashed)
    expect((await apiRequest(agent.socket, 'GET /v1/why')).alerts).toMatchObject(crashed)
  }

  await tier.signal('worker', 'TERM')
  const lines = await eventually(
    () => linesOf(told),
    lines => lines.at(-1)?.startsWith('ok: ') === true,
  )
  expect(lines.filter(line => /jobs .* on worker/.test(line)).map(line => line.split(':')[0])).toEqual([
    'degraded',
    'ok',
  ])
})

test('a load balancer reports an environment variable that differs between hosts, an oversized cookie and a slow path', async () => {
  await using tier = await Tier.open()
  tier.webapp = join(tier.directory, 'app.mjs')
  writeFileSync(
    tier.webapp,
    `import { createServer } from 'node:http'
    createServer(({ url }, response) => setTimeout(() => response.end(), url === '/report' ? 300 : 0))
      .listen(process.env.PORT, process.env.HOST)`,
  )
  const lb = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  for (const [index, name] of ['web-1', 'web-2'].entries()) {
    const { web } = tier.services(name, index + 2) as { web: { env: object } }
    const services = { web: { ...web, env: { ...web.env, SESSION_SECRET: `very-secret-${index}` } } }
    tier.muster(name, index + 2, { cluster: { join: [tier.gossip(1)] }, services })
  }
  await untilReady(lb, ['web-1', 'web-2'])
  await fetch(`${tier.site}report`)
  const headers = { cookie: `a=${'x'.repeat(15_800)}` }
  for (let i = 0; i < 12; i++) await fetch(tier.site, { headers }).catch(() => undefined)

  const report = await eventually(
    () => apiRequest(lb.socket, 'GET /v1/why'),
    ({ alerts, failures = [] }) => alerts.length === 2 && failures.length > 0,
  )
  const { alerts } = report
  expect(alerts.map(({ code }) => code).sort()).toEqual(['env-differs', 'request-too-large'])
  const { description = '' } = alerts.find(({ code }) => code === 'env-differs') ?? {}
  expect(description).toMatch(/of SESSION_SECRET: .*web-\d.*web-\d/)
  expect(JSON.stringify(report)).not.toContain('very-secret')
  expect(report.failures?.[0]?.slow).toContainEqual(expect.objectContaining({ path: '/report' }))
})

test('an application without a route on the load balancer is an outage, and the status suggests deploying it again', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  // The load balancer starts after the deploy, as if it replaced a load balancer that had failed.
  const host = tier.muster('web-2', 2, { cluster: { join: [tier.gossip(1)] } })
  const { web } = tier.services('web-2', 2) as { web: object }
  await runDeploy([host], () => ({ shop_web: { ...web, pool: 'shop_web' } }))
  const lb = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  tier.backend('web-3', 3)
  await untilReady(lb, ['web-3'])

  const text = await eventually(
    () => tier.ask(lb, 'status'),
    output => output.includes('shop has no route on lb. (status: outage)'),
  )
  expect(text).toContain('Next: Deploy shop again')
})
