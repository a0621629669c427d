/**
 * Tests passwords, IP allow lists and `muster maintenance` for an application's service, with real
 * agents and real deploys.
 */
import { execFile, spawnSync } from 'node:child_process'
import { expect, test } from 'vitest'
import { DeployTier } from '../../harness/deploy-tier.ts'
import { MUSTER } from '../../harness/programs.ts'
import { Tier, type TierAgent, untilReady } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import { apiRequest } from '../../../src/cluster/api/index.ts'

function muster({ socket }: TierAgent, ...args: string[]) {
  return new Promise<{ status: unknown; output: string }>(done =>
    execFile(process.execPath, [MUSTER, ...args, '--socket', socket], (failure, stdout, stderr) =>
      done({ status: failure?.code ?? 0, output: stdout + stderr }),
    ),
  )
}

async function statusOf(url: string, headers: Record<string, string> = {}): Promise<number> {
  const response = await fetch(url, {
    headers: { connection: 'close', ...headers },
    redirect: 'manual',
  })
  await response.text()
  return response.status
}

test("maintenance mode applies to all load balancers, survives a restart, and doesn't count as an outage", {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const siteOf = (host: number) => `http://${tier.ip(host)}:8080/`
  const [first, second] = [1, 2].map(host =>
    tier.muster(`lb-${host}`, host, {
      cluster: { join: host === 1 ? [] : [tier.gossip(1)] },
      balancer: { stats: false, frontends: { http: { bind: `${tier.ip(host)}:8080`, pool: 'web' } } },
    }),
  ) as [TierAgent, TierAgent]
  tier.web('web-1', 3)
  const web = tier.muster('web-1', 3, {
    node: { tags: { role: 'backend' } },
    cluster: { join: [tier.gossip(1)] },
  })
  await Promise.all([first, second].map(balancer => untilReady(balancer, ['web-1'])))
  await eventually(
    () => muster(web, 'members'),
    ({ output }) => output.includes('lb-2'),
  )
  const both = () => Promise.all([1, 2].map(host => statusOf(siteOf(host))))

  expect(await muster(web, 'maintenance', 'on', 'wbe')).toMatchObject({ status: 1 })
  expect(await muster(web, 'maintenance', 'on', '--message', 'Back soon')).toEqual({
    status: 0,
    output: 'maintenance is on for web\n',
  })
  expect(await both()).toEqual([503, 503])
  for (let request = 0; request < 50; request++) await statusOf(siteOf(1))
  const { output: metrics } = await eventually(
    async () => ({
      output: JSON.stringify((await apiRequest(first.socket, 'GET /v1/report')).traffic?.recent),
    }),
    ({ output }) => /"requests":52\b/.test(output),
  )
  expect(metrics).not.toMatch(/"failed":[1-9]/)
  await eventually(
    () => muster(first, 'status'),
    ({ output }) => output.includes('into maintenance'),
  )
  expect((await muster(web, 'history')).output).toContain('maintenance on')
  expect((await muster(second, 'history')).output).toContain('maintenance mode was turned on')

  await second.process.killAndWait('SIGTERM')
  const again = tier.startAgain('lb-2', 2)
  const firstResponse = await eventually(
    () => fetch(siteOf(2)).then(response => response.text()),
    Boolean,
  )
  expect(firstResponse).toContain('Back soon')
  await untilReady(again, ['web-1'])
  await eventually(
    () => muster(web, 'members'),
    ({ output }) => /lb-2 .*alive/.test(output),
  )
  expect(await muster(web, 'maintenance', 'off', 'web')).toMatchObject({ status: 0 })
  expect(await both()).toEqual([200, 200])

  await again.process.killAndWait('SIGKILL')
  expect(await muster(web, 'maintenance', 'on')).toEqual({
    status: 1,
    output: expect.stringContaining('but not yet on lb-2'),
  })
})

test('a deploy succeeds despite basic_auth and maintenance mode, and only the load balancer stores the password', {
  tags: 'slow',
}, async () => {
  await using fleet = await DeployTier.open([1, 2])
  const variables = { PASSWORD: 'PLANTED-horse' }
  const run = (...args: string[]) => fleet.muster('shop', args, variables)
  const web = {
    command: 'node app.js',
    domains: '*',
    env: fleet.env,
    basic_auth: { alice: '${PASSWORD}' },
  }
  fleet.configure('shop', [1, 2], { web })
  fleet.commit('shop', 'v1')
  expect(await run('deploy')).toEqual({ status: 2, output: expect.stringContaining('needs HTTPS') })

  fleet.configure('shop', [1, 2], { web }, { balancer: { trusted_proxies: ['0.0.0.0/0'] } })
  fleet.commit('shop', 'v2')
  // The release is deployed, but its URL doesn't work, because this test has no proxy that serves HTTPS.
  const first = await run('deploy', '--canary-time', '0')
  expect(first.output).toMatch(/runs release[^]*ECONNREFUSED\) after a redirect to https:/)
  expect(first.output).not.toContain('PLANTED')
  const site = `http://${fleet.tier.ip(1)}:${fleet.tier.ports.site}/`
  const visit = (password: string) =>
    statusOf(site, {
      'x-forwarded-proto': 'https',
      authorization: `Basic ${btoa(`alice:${password}`)}`,
    })
  expect([await visit('wrong'), await visit(variables.PASSWORD)], first.output).toEqual([401, 200])

  const outputs = [await run('maintenance', 'on')]
  fleet.commit('shop', 'v3')
  outputs.push(await run('deploy', '--canary-time', '0'), await run('status'), await run('history'))
  expect(await visit(variables.PASSWORD)).toBe(503)
  expect((await run('status')).output).toContain('maintenance')
  outputs.push(await run('rollback'), await run('maintenance', 'off', 'web'))
  expect([await visit('wrong'), await visit(variables.PASSWORD)]).toEqual([401, 200])

  expect(outputs.filter(({ status, output }) => status !== 0 || output.includes('PLANTED'))).toEqual([])
  const filesOn = (host: number) =>
    spawnSync('grep', ['-rlD', 'skip', 'PLANTED', fleet.agent(host).directory], { encoding: 'utf8' })
      .stdout
  expect(filesOn(2)).toBe('')
  expect(filesOn(1)).toMatch(/^(.*\/releases\/\w+\.json\n)+$/)
})

test("a rollback that would remove a site's ip_allow_list requires --force", {
  tags: 'slow',
}, async () => {
  await using fleet = await DeployTier.open([1])
  const web = { command: 'node app.js', domains: '*', env: fleet.env }
  for (const [version, more] of Object.entries({ v1: {}, v2: { ip_allow_list: ['203.0.113.1'] } })) {
    fleet.configure('shop', [1], { web: { ...web, ...more } })
    fleet.commit('shop', version)
    expect(await fleet.muster('shop', ['deploy', '--canary-time', '0'])).toMatchObject({ status: 0 })
  }
  const site = `http://${fleet.tier.ip(1)}:${fleet.tier.ports.site}/`

  expect((await fleet.muster('shop', ['rollback'])).output).toContain('has no ip_allow_list')
  expect(await statusOf(site, {})).toBe(403)

  await fleet.muster('shop', ['rollback', '--force', '--canary-time', '0'])
  expect(await statusOf(site, {})).toBe(200)
})
