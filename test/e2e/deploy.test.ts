/** `muster deploy` over real SSH, to hosts whose agents run. `test/package/deploy.sh` begins with bare machines. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { get } from '../../lab/harness/get.ts'
import { SiteTier } from '../../lab/harness/site-tier.ts'
import { askMany, loadOn, verdictOn } from '../../lab/harness/tier.ts'
import { eventually, until } from '../../lab/harness/wait.ts'
import { apiRequest } from '../../src/cluster/api/index.ts'

const asRoot = test.runIf(process.getuid?.() === 0)
const SECRET = ` a "secret" with $HOME, 'quotes', \\n and\na second line, ü `

function servicesOf(site: SiteTier, web: object = {}) {
  const env = { ...site.env, SECRET: '${SHOP_SECRET:-none}' }
  const build = 'node app.js build'
  return {
    web: {
      build,
      command: 'node app.js',
      pre_deploy: 'node app.js migrate',
      domains: '*',
      assets: 'assets',
      ready: { http: '/up' },
      env,
      ...web,
    },
    jobs: { build, command: 'node app.js work', env },
  }
}

/** Deploys, and expects this exit status. @returns the output */
async function deploy(site: SiteTier, args: string[] = [], status = 0, application = 'shop') {
  const ended = await site.muster(application, ['deploy', ...args], { SHOP_SECRET: SECRET })
  expect(ended.status, ended.output).toBe(status)
  return ended.output
}

async function openShop(hosts: number[], used = hosts, web: object = {}) {
  const site = await SiteTier.open(hosts)
  site.configure('shop', used, servicesOf(site, web))
  site.commit('shop', 'v1')
  return site
}

function workerOn(site: SiteTier, host: number): string {
  return readFileSync(join(site.agent(host).directory, 's/apps/shop/data/worker'), 'utf8')
}

async function pidsOn(site: SiteTier, host: number, prefix = 'shop_') {
  const { services } = await site.agent(host).status()
  return services
    .filter(({ name, state }) => name.startsWith(prefix) && state === 'ready')
    .map(({ pid }) => pid)
}

/** Waits until these hosts have no open trial, and only this version serves and works. */
async function untilAllRun(site: SiteTier, hosts: number[], version: string) {
  for (const host of hosts) {
    await eventually(
      () => site.agent(host).status(),
      ({ applications, services }) =>
        applications?.every(({ trial, isOutdated }) => !trial && !isOutdated) === true &&
        services.every(({ state, why }) => state === 'ready' && why?.code !== 'service-changed'),
    )
    await until(() => workerOn(site, host) === version)
  }
  await eventually(
    () => askMany(site.tier.site),
    names => names.join() === version,
  )
}

asRoot(
  'a deploy over SSH switches web and workers, loses no request, and goes back if a version does not start',
  async () => {
    await using site = await openShop([1, 2])
    const first = await deploy(site)
    expect(JSON.parse((await get(site.tier.site)).body)).toEqual({ version: 'v1', secret: SECRET })
    expect(first).toContain('migrating with ***')
    expect(first).not.toContain('quotes')

    await using load = loadOn(site.tier)
    site.commit('shop', 'v2')
    await deploy(site)
    await untilAllRun(site, [1, 2], 'v2')
    expect((await get(`${site.tier.site}assets/v1.js`)).status).toBe(200)

    const pids = await pidsOn(site, 2)
    site.commit('shop', 'v3-crash')
    expect(await deploy(site, [], 1)).toContain('this version does not start')
    await untilAllRun(site, [1, 2], 'v2')
    expect(await pidsOn(site, 2)).toEqual(pids)
    expect(site.migrations()).toEqual(['v1', 'v2', 'v3-crash'])
    expect(await verdictOn(site.tier, load)).toMatchObject({ lost: 0, doubled: 0 })

    const ran = await site.muster('shop', [
      'run',
      'web',
      '--',
      'sh',
      '-c',
      'id -un; cat version; exit 7',
    ])
    expect(ran.status).toBe(7)
    expect(ran.output).toContain('muster-shop\nv2')
  },
)

asRoot(
  'errors, a repeat, a new host, a way back and a removal end as the user expects',
  { tags: 'long' },
  async () => {
    await using site = await openShop([1, 2, 3], [1, 2], { scale: 3 })
    await deploy(site)
    const pids = [await pidsOn(site, 1, 'shop_jobs'), await pidsOn(site, 2, 'shop_jobs')]
    expect(await deploy(site)).toContain('nothing to do')
    {
      await using _load = loadOn(site.tier)
      site.commit('shop', 'v2-errors')
      await deploy(site, [], 1)
    }
    await untilAllRun(site, [1, 2], 'v1')
    expect([await pidsOn(site, 1, 'shop_jobs'), await pidsOn(site, 2, 'shop_jobs')]).toEqual(pids)

    await using load = loadOn(site.tier)
    site.commit('shop', 'v3')
    expect(await deploy(site, ['--dry-run'])).toContain('changed (the build)')
    await deploy(site)
    expect(await site.muster('shop', ['rollback'])).toMatchObject({ status: 0 })
    await untilAllRun(site, [1, 2], 'v1')
    expect(await deploy(site, [], 2)).toContain('this deploy would bring it back')
    site.commit('shop', 'v3')
    await deploy(site)
    const jobs = await pidsOn(site, 2, 'shop_jobs')
    site.configure('shop', [1, 2, 3], servicesOf(site, { scale: 3 }))
    await deploy(site)
    await untilAllRun(site, [1, 2, 3], 'v3')
    // The new host has never built v1, but old pages can ask it.
    const script = ['run', 'web', '--host', site.tier.ip(3), '--', 'test', '-e', 'assets/v1.js']
    expect(await site.muster('shop', script)).toMatchObject({ status: 0 })
    expect(await pidsOn(site, 2, 'shop_jobs')).toEqual(jobs)
    expect(site.migrations()).toEqual(['v1', 'v2-errors', 'v3', 'v3'])
    expect(await verdictOn(site.tier, load)).toMatchObject({ lost: 0, doubled: 0 })

    expect((await site.muster('shop', ['status'])).output).toMatch(/^shop +\w{12} +complete/m)
    const { report } = await apiRequest(site.agent(1).socket, 'GET /v1/report')
    expect(report).toMatchObject({ releases: [{ application: 'shop', commit: expect.any(String) }] })
    await deploy(site, ['--remove'])
    for (const host of [1, 2, 3]) await until(async () => (await pidsOn(site, host)).length === 0)
    expect(workerOn(site, 2)).toBe('v3')
  },
)

asRoot(
  'a host that has missed a deploy serves and works no more, until the next deploy reaches it',
  { tags: 'long' },
  async () => {
    await using site = await openShop([1, 2])
    await deploy(site)
    await site.machines.cutPower(2)
    site.commit('shop', 'v2')
    expect(await deploy(site, [], 1)).toContain(`--skip ${site.tier.ip(2)}`)
    await deploy(site, ['--skip', site.tier.ip(2)])

    await site.boot(2)
    await eventually(
      () => site.agent(2).status(),
      ({ alerts = [], services }) =>
        alerts.some(({ code }) => code === 'release-outdated') && services[0]?.state === 'ready',
    )
    await eventually(
      () => apiRequest(site.agent(1).socket, 'GET /v1/summary'),
      ({ summary }) =>
        summary?.status === 'degraded' && summary.title === 'host-2 has missed a deploy of shop.',
    )
    // A restart changes no number of an application, so it does not admit the old release.
    const restart = ['restart', 'shop_web', '--all-hosts']
    await expect(site.tier.ask(site.agent(1), ...restart)).rejects.toThrow('host-2 has waited')
    expect(await askMany(site.tier.site, 30)).toEqual(['v2'])
    const history = await site.tier.ask(site.agent(2), 'history', 'shop_jobs', '-o', 'json')
    expect(history.match(/"after": "starting"/g)).toHaveLength(1) // the old worker has not run for a moment
    expect(await pidsOn(site, 2, 'shop_jobs')).toEqual([])

    const pids = await pidsOn(site, 1)
    await deploy(site)
    await untilAllRun(site, [1, 2], 'v2')
    expect(await pidsOn(site, 1)).toEqual(pids)
    expect(site.migrations()).toEqual(['v1', 'v2'])
  },
)

asRoot(
  'a deploy ends in one version if the laptop, the agent of its job, a cable or a host dies',
  { tags: 'long', timeout: 900_000 },
  async () => {
    await using site = await openShop([1, 2, 3])
    await deploy(site)
    const hosts = [1, 2, 3]
    const begin = async (version: string, line = 'watching it') => {
      site.commit('shop', version)
      const command = site.start('shop', ['deploy', '--watch-for', '5s'], { SHOP_SECRET: SECRET })
      await until(() => command.output.includes(line))
      return command
    }

    await (await begin('v2')).end('SIGKILL')
    await untilAllRun(site, hosts, 'v2')

    expect(await (await begin('v3')).end('SIGINT')).toBe(1)
    await untilAllRun(site, hosts, 'v2')

    const orphan = await begin('v4', `${site.tier.ip(2)}  web:`)
    await site.tier.signal('host-1', 'KILL', 1)
    site.startAgent(1)
    expect(await orphan.exited).toBe(1)
    await untilAllRun(site, hosts, 'v2')

    const cut = await begin('v5', `${site.tier.ip(2)}  web:`)
    await site.machines.network.cutLink(2)
    expect(await cut.exited).toBe(1)
    await site.machines.network.healLink(2)
    await untilAllRun(site, hosts, 'v5')

    const dead = await begin('v6')
    await site.machines.cutPower(3)
    await dead.exited
    await site.boot(3)
    await untilAllRun(site, hosts, dead.output.includes('as before') ? 'v5' : 'v6')

    site.commit('shop', 'v7')
    await deploy(site)
    await untilAllRun(site, hosts, 'v7')
  },
)

asRoot(
  'two deploys at once take turns, and two applications neither touch nor read each other',
  { tags: 'long' },
  async () => {
    await using site = await openShop([1, 2])
    site.configure('blog', [1, 2], servicesOf(site, { domains: '*' }))
    site.commit('blog', 'b1')
    await deploy(site)
    expect(await deploy(site, [], 2, 'blog')).toContain('leads to pool')
    site.configure('blog', [1, 2], servicesOf(site, { domains: 'http://blog.test' }))
    expect(await deploy(site, [], 1, 'blog')).toContain('does not work from here') // DNS lacks it
    const pids = await pidsOn(site, 1, 'blog_')

    await using load = loadOn(site.tier)
    site.commit('shop', 'v2')
    site.commit('blog', 'b2-crash')
    const other = site.muster('shop', ['deploy'], { SHOP_SECRET: 'another secret' })
    await Promise.all([deploy(site), deploy(site, [], 1, 'blog')])
    expect(await other).toMatchObject({ status: 0 })
    await untilAllRun(site, [1, 2], 'v2')
    const secrets = new Set<string>()
    for (let count = 0; count < 20; count++)
      secrets.add(JSON.parse((await get(site.tier.site)).body).secret)
    expect(secrets.size).toBe(1)
    expect(await pidsOn(site, 1, 'blog_')).toEqual(pids)
    expect(await verdictOn(site.tier, load)).toMatchObject({ lost: 0, doubled: 0 })

    const apps = join(site.agent(1).directory, 's/apps')
    const spy = `grep -rls 'second line' ${apps}/shop ${apps}/blog/releases; ls ${apps}/shop`
    const ran = await site.muster('blog', ['run', 'web', '--', 'sh', '-c', spy])
    expect(ran.output).toMatch(/^application blog\nls: .*Permission denied\n$/)
  },
)
