import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import {
  ask,
  linesOf,
  loadOn,
  PATIENT_CHECK,
  siteTemplate,
  Tier,
  type TierAgent,
  untilReady,
} from '../../lab/harness/tier.ts'
import { eventually } from '../../lab/harness/wait.ts'
import { apiRequest } from '../../src/api/index.ts'

const harmOn = async ({ socket }: TierAgent) => (await apiRequest(socket, 'GET /v1/harm')).verdict

test('every host says the same about the users, and on_harm tells the start and the end of a trouble', async () => {
  await using tier = await Tier.open()
  const told = join(tier.directory, 'told')
  const on_harm = `echo "$HARM_BEFORE > $HARM: $HARM_HEADLINE" >> ${told}`
  const lb = tier.balancer({}, { on_harm }, PATIENT_CHECK)
  const web = tier.backend('web-1', 2)
  await untilReady(lb, ['web-1'])
  // Only the second balancer has the pool `api`, which has no server.
  const frontends = { http: { bind: `${tier.ip(3)}:8080`, pool: 'api' } }
  const balancer = {
    stats: false,
    frontends,
    pools: { web: { check: PATIENT_CHECK }, api: { hold: { time: '0s' } } },
  }
  const other = tier.muster('lb-2', 3, { cluster: { join: [tier.gossip(1)] }, balancer })
  await eventually(
    () => harmOn(lb),
    verdict => verdict?.trouble === 'Pool api has no server.',
  )
  await using load = loadOn(tier, { url: `http://${tier.ip(3)}:8080/`, ratePerSecond: 10 })

  const headline = String.raw`Users get no answer\. [\d,]+ requests failed\. Pool api has no server\.`
  await eventually(
    () => linesOf(told),
    lines => lines.some(line => new RegExp(`> users: ${headline}$`).test(line)),
  )
  // A host asks the balancers, and goes on without an answer that is late.
  const untilStatus = (agent: TierAgent, wanted: RegExp) =>
    eventually(
      () => tier.ask(agent, 'status'),
      text => wanted.test(text),
    )
  const detail = String.raw`It began \d+ [sm] ago\. .*Pool api has no server in traffic`
  for (const agent of [lb, other, web])
    await untilStatus(agent, new RegExp(String.raw`^${headline} \(harm: users\)\n${detail}`))
  await expect(tier.ask(lb, 'doctor')).rejects.toThrow('lb-2 reports: Pool api has no server')
  expect(await tier.ask(lb, 'history', '--kind', 'harm')).toContain(
    'harm users: Pool api has no server.',
  )

  await load.stop()
  await tier.signal('lb-2', 'TERM')
  await eventually(
    () => linesOf(told),
    lines => / > none: No trouble is known/.test(lines.at(-1) ?? ''),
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
    () => harmOn(lb),
    verdict => verdict !== undefined,
  )

  expect(await ask(`http://${tier.ip(1)}:9000/favicon.ico`)).toBe('status 503')
  expect(await ask(`http://${tier.ip(1)}:8080/`)).toBe('status 503')

  const { pools = {} } = await eventually(
    () => apiRequest(lb.socket, 'GET /v1/figures', { range: '10m', each: true }),
    ({ series }) => series.failed === 1,
  )
  expect(Object.keys(pools)).toEqual(['web'])
  expect(pools['web']).toMatchObject({ requests: 1, failed: 1 })
})
