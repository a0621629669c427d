/** Tests how a deployed application appears in the report, in `muster status` and on the dashboard. */
import { writeFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { axeFindings, openPage, startBrowser } from '../harness/browser.ts'
import { DeployTier } from '../harness/deploy-tier.ts'
import { eventually } from '../harness/wait.ts'
import { apiRequest } from '../../src/cluster/api/index.ts'

const SECRET = 'only-the-services-may-know-this'

test('a successful and a failed deploy appear in the report, muster status and the dashboard, even after a restart', {
  tags: 'slow',
}, async () => {
  await using fleet = await DeployTier.open([1, 2], { dashboard: { listen: '0.0.0.0:7375' } })
  // Run the services only on the second host, so that none runs on the load balancer.
  const hosts = [fleet.destination(2)]
  fleet.configure('shop', [1, 2], {
    web: {
      command: 'node app.js',
      hosts,
      domains: `http://${fleet.tier.ip(1)}`,
      env: { ...fleet.env, SECRET },
    },
    jobs: { command: 'node app.js work', hosts, env: { QUEUE_PASSWORD: SECRET } },
    report: { command: 'echo sent', hosts, schedule: '0 0 29 2 *' },
  })
  const muster = (line: string) => fleet.muster('shop', line.split(' '), { GITHUB_ACTOR: 'anna' })
  const deploy = async (status: number) => {
    const ended = await muster('deploy --canary-time 0')
    expect(ended.status, ended.output).toBe(status)
  }
  fleet.commit('shop', 'Add <b>coupons')
  await deploy(0)
  expect((await muster('run report')).status).toBe(0)
  fleet.commit('shop', 'Make it crash\u001b[2J')
  await deploy(1)
  await fleet.tier.signal('host-1', 'KILL')
  const { socket } = fleet.startAgent(1)

  const url = `http://${fleet.tier.ip(1)}:${fleet.tier.ports.site}`
  const { report } = await eventually(
    () => apiRequest(socket, 'GET /v1/report'),
    ({ report: { hears } }) => hears.alive === 2,
  )
  expect(report.applications).toMatchObject([
    {
      name: 'shop',
      domains: [url],
      pools: ['shop_web'],
      active: { subject: 'Add <b>coupons', user: 'anna' },
      newer: { outcome: 'failed', reason: expect.stringContaining('host-2') },
    },
  ])
  expect(report.changes).toContainEqual(
    expect.objectContaining({ what: 'deploy shop failed', isFault: true }),
  )

  const { output } = await eventually(
    () => muster('status'),
    ended => /^web +1 ready +host-2$/m.test(ended.output),
  )
  expect(output).toMatch(/^jobs +1 ready +host-2$/m)
  expect(output).toMatch(/^environment +LEDGER MIGRATIONS SECRET QUEUE_PASSWORD$/m)
  expect(output).toMatch(
    /^failed .* by anna.* Make it crash.*\n.*does not work on host-2.*\ncomplete .* Add <b>coupons$/m,
  )
  expect(output).not.toContain('\u001b')
  expect(output.split('\n').length).toBeLessThan(30)
  expect(await fleet.tier.ask(fleet.agent(2), 'status', 'shop')).toMatch(/^failed /m)
  expect((await muster(`status --host ${fleet.tier.ip(1)}`)).output).toMatch(
    /^shop .* complete .* Add <b>coupons$/m,
  )

  const dashboard = `http://${fleet.tier.ip(1)}:7375`
  const { secret: code } = await apiRequest(socket, 'POST /v1/keys', { role: 'viewer', user: 'ben' })
  await using browser = await startBrowser()
  await using page = await openPage(browser, `${dashboard}/#code=${code}`)
  expect(await page.locator('.entries').innerText()).toMatch(
    /Add <b>coupons.*by anna.*1 of 1.*Deploy failed: Make it crash/s,
  )
  expect(await page.locator('.domains a').getAttribute('href')).toBe(url)
  await page.getByRole('link', { name: 'shop', exact: true }).click()
  await page.locator('.deploys', { hasText: /failed.*does not work on host-2.*active/ }).waitFor()
  await page.locator('.services', { hasText: /jobs.*host-2.*QUEUE_PASSWORD/ }).waitFor()
  await page.locator('.service-log', { hasText: 'this version does not start' }).waitFor()
  await page.locator('.services', { hasText: /report.*done on host-2.*Next run: \d+-02-29/ }).waitFor()
  expect(await axeFindings(page)).toEqual([])

  const all = [
    await apiRequest(socket, 'GET /v1/report'),
    await apiRequest(socket, 'GET /v1/application', { name: 'shop' }),
    await apiRequest(socket, 'GET /v1/history', { kind: ['command'] }),
  ]
  expect(JSON.stringify(all)).not.toContain(SECRET)

  // Without a load balancer, the command fails and explains why it can only show this host's status.
  await fleet.tier.signal('host-1', 'KILL')
  await expect(fleet.tier.ask(fleet.agent(2), 'status', 'shop')).rejects.toThrow(
    /cannot get the status of shop/,
  )
})

test('the dashboard shows a build with its last lines of output, and opens the log of the service that is failing', {
  tags: 'slow',
}, async () => {
  await using fleet = await DeployTier.open([1], { dashboard: { listen: '0.0.0.0:7375' } })
  const domain = `http://${fleet.tier.ip(1)}`
  const gate = `${fleet.tier.directory}/gate`
  const web = { command: 'node app.js', domains: domain, env: { ...fleet.env, TOKEN: '${TOKEN}' } }
  const deploy = (services: object) => {
    fleet.configure('shop', [1], services)
    fleet.commit('shop', 'v1')
    return fleet.muster('shop', ['deploy', '--canary-time', '0'], { TOKEN: SECRET })
  }
  const { secret: code } = await apiRequest(fleet.agent(1).socket, 'POST /v1/keys', {
    role: 'viewer',
    user: 'ben',
  })
  await using browser = await startBrowser()
  await using page = await openPage(browser, `http://${fleet.tier.ip(1)}:7375/#code=${code}`)
  const until = (selector: string, hasText: string | RegExp) =>
    page.locator(selector, { hasText }).waitFor()

  const build = `echo "compiling with $TOKEN"; until [ -e ${fleet.onHosts(gate)} ]; do sleep 0.2; done; echo no such module; exit 1`
  const building = deploy({ web: { ...web, build } })
  await until('.jobs', 'Building shop')
  await page.getByRole('link', { name: 'shop', exact: true }).click()
  await until('.deploys', /building.*compiling with \*\*\*/)
  writeFileSync(gate, '')
  expect((await building).status).toBe(1)
  await until('.deploys .look', /failed.*no such module/s)
  await until('h1', 'shop is not running: its deploy failed')
  expect(await axeFindings(page)).toEqual([])

  const server = `require('http').createServer(({ url }, to) => to.writeHead(url === '/api/bad' ? 500 : 200).end()).listen(process.env.PORT, () => console.log('the API listens'))`
  const ended = await deploy({
    web,
    api: { command: ['node', '-e', server], domains: `${domain}/api`, data: true },
  })
  expect(ended.status, ended.output).toBe(0)
  await until('h1', /^shop is running\./)
  await until('.resources', /host-1.*\d [KM]iB/)
  await until('.volumes', /DATA_DIR.*Last backup/)
  await fetch(`${fleet.tier.site}api/bad`)
  await until('.failures', /500.*api\/bad/)
  await until('.service-log', 'the API listens')
  expect(await page.content()).not.toContain(SECRET)
})
