/**
 * Tests `muster deploy` over real SSH, while hosts are added or fail. The usual case is tested in
 * `test/main/deploy.test.ts`.
 */
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { get } from '../../../src/sandbox/drivers/get.ts'
import { askMany, loadOn, verdictOn } from '../../harness/tier.ts'
import { eventually, until } from '../../harness/wait.ts'
import { apiRequest } from '../../../src/cluster/api/index.ts'
import {
  deploy,
  openShop,
  pidsOn,
  SECRET,
  servicesOf,
  untilAllRun,
  workerOn,
} from '../../support/deployed-shop.ts'

test('a repeated deploy, a failing release, a rollback, a new host and a removal all behave as the user expects', {
  tags: 'slow',
}, async () => {
  await using fleet = await openShop([1, 2, 3], [1, 2], { scale: 3 })
  await deploy(fleet)
  // A failed release must not restart this worker, because only the first host tries the new worker.
  const pids = await pidsOn(fleet, 2, 'shop_jobs')
  expect(await deploy(fleet)).toContain('nothing to do')
  {
    await using _load = loadOn(fleet.tier)
    fleet.commit('shop', 'v2-errors')
    await deploy(fleet, [], 1)
  }
  await untilAllRun(fleet, [1, 2], 'v1')
  expect(await pidsOn(fleet, 2, 'shop_jobs')).toEqual(pids)

  await using load = loadOn(fleet.tier)
  fleet.commit('shop', 'v3')
  await deploy(fleet)
  expect(await fleet.muster('shop', ['rollback'])).toMatchObject({ status: 0 })
  await untilAllRun(fleet, [1, 2], 'v1')
  await deploy(fleet, ['--force'])
  const jobs = await pidsOn(fleet, 2, 'shop_jobs')
  fleet.configure('shop', [1, 2, 3], servicesOf(fleet, { scale: 3 }))
  await deploy(fleet)
  await untilAllRun(fleet, [1, 2, 3], 'v3')
  // The new host never built v1, but it needs v1's assets because old pages can still request them.
  const script = ['run', 'web', '--host', fleet.tier.ip(3), '--', 'test', '-e', 'assets/v1.js']
  expect(await fleet.muster('shop', script)).toMatchObject({ status: 0 })
  expect(await pidsOn(fleet, 2, 'shop_jobs')).toEqual(jobs)
  expect(fleet.migrations()).toEqual(['v1', 'v2-errors', 'v3', 'v3'])
  expect(await verdictOn(fleet.tier, load)).toMatchObject({ lost: 0, doubled: 0 })

  expect((await fleet.muster('shop', ['status'])).output).toMatch(/^complete +\w{7,} by /m)
  const { report } = await apiRequest(fleet.agent(1).socket, 'GET /v1/report')
  expect(report).toMatchObject({
    applications: [{ name: 'shop', active: { commit: expect.any(String) } }],
  })
  await deploy(fleet, ['--remove'])
  for (const host of [1, 2, 3]) await until(async () => (await pidsOn(fleet, host)).length === 0)
  expect(workerOn(fleet, 2)).toBe('v3')
})

test('a host that missed a deploy gets no requests and runs no workers until the next deploy reaches it', {
  tags: 'slow',
}, async () => {
  await using fleet = await openShop([1, 2])
  await deploy(fleet)
  await fleet.machines.cutPower(2)
  fleet.commit('shop', 'v2')
  expect(await deploy(fleet, [], 1)).toContain(`--skip ${fleet.tier.ip(2)}`)
  await deploy(fleet, ['--skip', fleet.tier.ip(2)])

  await fleet.boot(2)
  await eventually(
    () => fleet.agent(2).status(),
    ({ alerts = [], services }) =>
      alerts.some(({ code }) => code === 'release-outdated') && services[0]?.state === 'ready',
  )
  await eventually(
    () => apiRequest(fleet.agent(1).socket, 'GET /v1/summary'),
    ({ summary }) =>
      summary?.status === 'degraded' && summary.headline.endsWith('host-2 missed a deploy of shop.'),
  )
  // A restart doesn't change the application's deploy number, so it must not put the outdated release
  // in rotation.
  const restart = ['restart', 'shop_web', '--all-hosts']
  await expect(fleet.tier.ask(fleet.agent(1), ...restart)).rejects.toThrow('host-2 is still waiting')
  expect(await askMany(fleet.tier.site, 30)).toEqual(['v2'])
  const history = await fleet.tier.ask(fleet.agent(2), 'history', 'shop_jobs', '-o', 'json')
  // The outdated worker didn't start again, not even briefly.
  expect(history.match(/"after": "starting"/g)).toHaveLength(1)
  expect(await pidsOn(fleet, 2, 'shop_jobs')).toEqual([])

  const pids = await pidsOn(fleet, 1)
  await deploy(fleet)
  await untilAllRun(fleet, [1, 2], 'v2')
  expect(await pidsOn(fleet, 1)).toEqual(pids)
  expect(fleet.migrations()).toEqual(['v1', 'v2'])
})

test("all hosts end up on the same release if the user's machine, the deploying agent, a network link or a host fails", {
  tags: 'slow',
}, async () => {
  await using fleet = await openShop([1, 2, 3])
  await deploy(fleet)
  const hosts = [1, 2, 3]
  const begin = async (version: string, line = 'watching the new release') => {
    fleet.commit('shop', version)
    const command = fleet.start('shop', ['deploy', '--verbose', '--canary-time', '5s'], {
      SHOP_SECRET: SECRET,
    })
    await command.untilOutput(line)
    return command
  }

  await (await begin('v2')).killAndWait('SIGKILL')
  await untilAllRun(fleet, hosts, 'v2')

  expect(await (await begin('v3')).killAndWait('SIGINT')).toBe(1)
  await untilAllRun(fleet, hosts, 'v2')

  const orphan = await begin('v4', `${fleet.tier.ip(2)}  web: ready,`)
  await fleet.tier.signal('host-1', 'KILL', 1)
  fleet.startAgent(1)
  expect(await orphan.exited).toBe(1)
  await untilAllRun(fleet, hosts, 'v2')

  const cut = await begin('v5', `${fleet.tier.ip(2)}  web: ready,`)
  await fleet.machines.network.cutLink(2)
  expect(await cut.exited).toBe(1)
  await fleet.machines.network.healLink(2)
  await untilAllRun(fleet, hosts, 'v5')

  const dead = await begin('v6')
  await fleet.machines.cutPower(3)
  await dead.exited
  await fleet.boot(3)
  await untilAllRun(fleet, hosts, dead.output.includes('as before') ? 'v5' : 'v6')

  fleet.commit('shop', 'v7')
  await deploy(fleet)
  await untilAllRun(fleet, hosts, 'v7')
})

test('a deploy succeeds right after another deploy lost its agent and left its leases behind', {
  tags: 'slow',
}, async () => {
  await using fleet = await openShop([1, 2])
  await deploy(fleet)
  fleet.commit('shop', 'v2')
  const abandoned = fleet.start('shop', ['deploy', '--verbose', '--canary-time', '1m'], {
    SHOP_SECRET: SECRET,
  })
  await abandoned.untilOutput('watching the new release')
  await fleet.tier.signal('host-1', 'KILL', 1)
  fleet.startAgent(1)
  expect(await abandoned.exited).toBe(1)

  fleet.commit('shop', 'v3')
  await deploy(fleet)
  await untilAllRun(fleet, [1, 2], 'v3')
})

test("two simultaneous deploys take turns, and two applications can't affect each other or read each other's files", {
  tags: 'slow',
}, async () => {
  await using fleet = await openShop([1, 2])
  fleet.configure('blog', [1, 2], servicesOf(fleet, { domains: '*' }))
  fleet.commit('blog', 'b1')
  await deploy(fleet)
  expect(await deploy(fleet, [], 2, 'blog')).toContain('already routed to pool')
  fleet.configure('blog', [1, 2], servicesOf(fleet, { domains: 'http://blog.test' }))
  // The domain isn't in DNS.
  expect(await deploy(fleet, [], 1, 'blog')).toContain('does not work from your machine')
  const pids = await pidsOn(fleet, 1, 'blog_web')

  await using load = loadOn(fleet.tier)
  fleet.commit('shop', 'v2')
  fleet.commit('blog', 'b2-crash')
  const other = fleet.muster('shop', ['deploy'], { SHOP_SECRET: 'another secret' })
  await Promise.all([deploy(fleet, ['--force']), deploy(fleet, [], 1, 'blog')])
  expect(await other).toMatchObject({ status: 0 })
  await untilAllRun(fleet, [1, 2], 'v2')
  const secrets = new Set<string>()
  for (let count = 0; count < 20; count++)
    secrets.add(JSON.parse((await get(fleet.tier.site)).body).secret)
  expect(secrets.size).toBe(1)
  expect(await pidsOn(fleet, 1, 'blog_web')).toEqual(pids)
  expect(await verdictOn(fleet.tier, load)).toMatchObject({ lost: 0, doubled: 0 })

  const apps = join(fleet.agent(1).directory, 's/apps')
  const spy = `grep -rls 'second line' ${apps}/shop ${apps}/blog/releases; ls ${apps}/shop`
  const ran = await fleet.muster('blog', ['run', 'web', '--', 'sh', '-c', spy])
  expect(ran.output).toMatch(/^application blog\nls: .*Permission denied\n$/)
})

test("neither an application nor its build gets the agent's environment variables (S83)", async () => {
  await using fleet = await openShop([1])
  const { tier } = fleet
  await tier.signal('host-1', 'USR2')
  await fleet.agent(1).process.exited
  const agent = fleet.startAgent(1, { DNS_TOKEN: 'planted', TZ: 'Europe/Zurich' })
  await eventually(() => agent.status(), Boolean)
  const command = 'env | grep -hE "^(DNS_TOKEN|TZ)=" built -; echo end; exec sleep 600'
  fleet.configure('shop', [1], { jobs: { build: 'env >built', command } })
  await deploy(fleet)
  const { output } = await eventually(
    () => fleet.muster('shop', ['logs', 'jobs']),
    ({ output }) => /\bend$/m.test(output),
  )
  expect(output).toContain('TZ=Europe/Zurich')
  expect(output).not.toContain('planted')
})
