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
} from '../../lab/harness/tier.ts'
import { eventually } from '../../lab/harness/wait.ts'
import { apiRequest } from '../../src/cluster/api/index.ts'

const statusOn = async ({ socket }: TierAgent) => (await apiRequest(socket, 'GET /v1/summary')).summary

test('every host says the same about the users, and notify tells the start and the end of a fault', async () => {
  await using tier = await Tier.open()
  const told = join(tier.directory, 'told')
  const notify = `echo "$NOTIFY_STATUS_BEFORE > $NOTIFY_STATUS: $NOTIFY_SUMMARY" >> ${told}`
  const lb = tier.balancer({}, { notify }, LONG_TIMEOUT_CHECK)
  const web = tier.backend('web-1', 2)
  await untilReady(lb, ['web-1'])
  // Only the second balancer has the pool `api`, which has no server.
  const frontends = { http: { bind: `${tier.ip(3)}:8080`, pool: 'api' } }
  const balancer = {
    stats: false,
    frontends,
    pools: { web: { check: LONG_TIMEOUT_CHECK }, api: { hold: { time: '0s' } } },
  }
  const other = tier.muster('lb-2', 3, { cluster: { join: [tier.gossip(1)] }, balancer })
  await eventually(
    () => statusOn(lb),
    summary => summary?.title === 'Pool api has no server.',
  )
  await using load = loadOn(tier, { url: `http://${tier.ip(3)}:8080/`, ratePerSecond: 10 })

  const summary = String.raw`Users get no response\. [\d,]+ requests failed\. Pool api has no server\.`
  await eventually(
    () => linesOf(told),
    lines => lines.some(line => new RegExp(`> outage: ${summary}$`).test(line)),
  )
  // A host asks the balancers, and goes on without a response that is late.
  const untilStatus = (agent: TierAgent, wanted: RegExp) =>
    eventually(
      () => tier.ask(agent, 'status'),
      text => wanted.test(text),
    )
  const detail = String.raw`.*Pool api has no server in traffic.*\nThe alert began \d+ [sm] ago\.`
  for (const agent of [lb, other, web])
    await untilStatus(agent, new RegExp(String.raw`^${summary} \(status: outage\)\n${detail}`))
  await expect(tier.ask(lb, 'doctor')).rejects.toThrow(/«pool api has no server.*» \(says lb-2\)/)
  expect(await tier.ask(lb, 'history', '--kind', 'status')).toContain(
    'status outage: Pool api has no server.',
  )

  await load.stop()
  await tier.signal('lb-2', 'TERM')
  await eventually(
    () => linesOf(told),
    lines => / > ok: Resolved: /.test(lines.at(-1) ?? ''),
  )

  await tier.ask(lb, 'drain', 'web-1', '--force', '--reason', 'test')
  await untilStatus(
    web,
    /^This host is drained\. To undo: muster drain --undo web-1\nSERVER .*\nweb-1 +all .* test$/m,
  )
})

test("with an own template, a backend's requests count for its pool, and those of a statistics page do not count", async () => {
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

  const { pools = {} } = await eventually(
    () => apiRequest(lb.socket, 'GET /v1/metric-history', { range: '10m', each: true }),
    ({ series }) => series.failed === 1,
  )
  expect(Object.keys(pools)).toEqual(['web'])
  expect(pools['web']).toMatchObject({ requests: 1, failed: 1 })
})

test('two balancers send one message for a worker that keeps crashing, and all views name it', {
  tags: 'long',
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
    lines => lines.some(line => line.includes('jobs on worker')),
  )
  for (const agent of [lb, other]) {
    expect(await statusOn(agent)).toMatchObject({ status: 'degraded' })
    expect((await agent.status()).alerts).toMatchObject([{ subject: 'jobs', level: 'error' }])
    expect((await apiRequest(agent.socket, 'GET /v1/why')).answer).toMatchObject({ subject: 'jobs' })
  }

  await tier.signal('worker', 'TERM')
  const lines = await eventually(
    () => linesOf(told),
    lines => lines.at(-1)?.startsWith('ok: ') === true,
  )
  expect(lines.filter(line => line.includes('jobs on worker')).map(line => line.split(':')[0])).toEqual(
    ['degraded', 'ok'],
  )
})

test('a balancer names a variable that differs, a cookie that is too large, and a slow path', async () => {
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
    ({ also, failures = [] }) => also.length === 1 && failures.length > 0,
  )
  const alerts = [report.answer, ...report.also]
  expect(alerts.map(({ code }) => code).sort()).toEqual(['env-differs', 'request-too-large'])
  const { sentence = '' } = alerts.find(({ code }) => code === 'env-differs') ?? {}
  expect(sentence).toMatch(/of SESSION_SECRET: .*web-\d.*web-\d/)
  expect(JSON.stringify(report)).not.toContain('very-secret')
  expect(report.failures?.[0]?.slow).toContainEqual(expect.objectContaining({ path: '/report' }))
})

test('an empty pool names the server that was stopped last', { tags: 'long' }, async () => {
  await using tier = await Tier.open()
  const lb = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  const names = ['web-1', 'web-2', 'web-3']
  const agents = names.map((name, index) => tier.backend(name, index + 2))
  await untilReady(lb, names)
  for (const { name, process } of agents) {
    await tier.signal(name, 'TERM')
    if (name !== 'web-3') await process.exited
  }
  await eventually(
    () => statusOn(lb),
    summary => summary?.title === 'Pool web has no server.' && summary.detail.startsWith('web-3'),
  )
})
