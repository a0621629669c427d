import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { members, type ClusterAgent, serf } from '../../harness/members.ts'
import {
  ask,
  loadOn,
  LONG_TIMEOUT_CHECK,
  readyIn,
  siteTemplate,
  Tier,
  untilReady,
  verdictOn,
} from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

const tagsOf = async (agent: ClusterAgent) =>
  (await members(agent)).find(row => row.name === agent.name)?.tags ?? {}

test('SIGHUP applies the tags from the configuration files and, unlike Serf, keeps tags that were set at run time', async () => {
  await using cluster = Tier.ofAgents()
  const found: Record<string, Readonly<Record<string, string>>> = {}
  for (const [host, kind] of (['serf', 'muster'] as const).entries()) {
    const file = join(cluster.directory, `${kind}.json`)
    const write = (tags: object) => writeFileSync(file, JSON.stringify({ tags }))
    write({ role: 'web', rack: 'a' })
    const agent = await cluster.start(kind, kind, host + 1, [`-config-file=${file}`])
    await serf(agent, 'tags', '-set', 'said=over-rpc')
    write({ role: 'web', rack: 'b' })
    agent.process.child.kill('SIGHUP')
    found[kind] = await eventually(
      () => tagsOf(agent),
      tags => tags['rack'] === 'b',
    )
  }
  expect(found).toEqual({
    serf: { role: 'web', rack: 'b' },
    muster: { role: 'web', rack: 'b', said: 'over-rpc' },
  })
})

test("SIGHUP reloads the user's template, and an invalid template or configuration changes nothing", {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const path = join(tier.directory, 'site.hbs')
  writeFileSync(path, siteTemplate(tier, 'balance roundrobin'))
  const balancer = tier.balancer({}, { balancer: { template: path, pools: { web: {} } } })
  await eventually(
    () => balancer.status(),
    status => status.balancer?.haproxy.pid !== undefined,
  )
  tier.web('web-2', 2)
  await tier.serf('web-2', 2, ['-tag', 'role=backend', '-join', tier.gossip(1)])
  await eventually(
    () => readyIn(balancer),
    names => names.join() === 'web-2',
  )
  const file = () => readFileSync(join(balancer.directory, 's/haproxy.cfg'), 'utf8')
  writeFileSync(path, siteTemplate(tier, 'balance leastconn'))
  await tier.signal('lb', 'HUP')
  await eventually(file, text => text.includes('balance leastconn'))
  writeFileSync(path, siteTemplate(tier, '{{nobody}}'))
  await tier.signal('lb', 'HUP')
  await balancer.process.untilOutput('failed to reload')
  writeFileSync(join(balancer.directory, 'muster.yaml'), 'nod: {}\n')
  await tier.signal('lb', 'HUP')
  await balancer.process.untilOutput('unknown key')
  expect(file()).toContain('balance leastconn')
  expect(await ask(tier.site)).toBe('web-2')
})

test('a load balancer sends requests to a loopback port on its own host, and drains that server before a restart', async () => {
  await using tier = await Tier.open()
  const ip = tier.ip(9) // The cluster gossips on a different loopback address.
  const script = `http.createServer((_, r) => setTimeout(() => r.end(), 300)).listen(process.env.PORT, '${ip}')`
  const web = { command: [process.execPath, '-e', script], port: 'auto', pool: 'web', ip }
  const host = tier.balancer({}, { services: { web } }, LONG_TIMEOUT_CHECK)
  await untilReady(host, ['lb'])
  let isRestarted = false
  const restart = tier.ask(host, 'restart', 'web').finally(() => (isRestarted = true))
  do expect(await ask(tier.site)).toBe('status 200')
  while (!isRestarted)
  expect(await restart).toContain('web: ready, and in rotation in pool web')
})

test('after a failed apply, all previous settings are active, and a crashed service restarts with the previous version', async () => {
  await using tier = await Tier.open()
  const command = [
    process.execPath,
    '-e',
    'http.createServer((_, r) => r.end()).listen(process.env.PORT)',
  ]
  const host = tier.balancer(
    {},
    { services: { web: { command, port: 'auto', pool: 'web' } } },
    LONG_TIMEOUT_CHECK,
  )
  const readyPid = async (not?: number) => {
    const services = await eventually(
      async () => (await host.status()).services.filter(({ name }) => name === 'web'),
      ([web, other]) => web?.state === 'ready' && web.pid !== not && other === undefined,
    )
    return services[0]?.pid
  }
  const before = await readyPid()
  const file = join(host.directory, 'muster.yaml')
  const good = readFileSync(file, 'utf8')
  const config = JSON.parse(good) as { services: { web: object }; balancer: object }
  config.services.web = { ...config.services.web, command: 'exit 3' }
  writeFileSync(
    file,
    JSON.stringify({ ...config, balancer: { ...config.balancer, max_connections: 321 } }),
  )
  await expect(tier.ask(host, 'apply')).rejects.toThrow('The previous configuration is active again')
  expect(await readyPid()).toBe(before)
  expect(await tier.ask(host, 'status').catch(String)).toContain(
    'web failed with the new configuration',
  )

  await tier.exec('kill', '-9', String(before))
  await readyPid(before)
  writeFileSync(file, good)
  expect(await tier.ask(host, 'plan')).toBe('HAProxy already has this configuration')
  expect(await tier.ask(host, 'restart', 'web')).toContain('web: ready')
})

test('SIGHUP adds, changes and removes services without losing a request, because old instances drain after new ones are ready', async () => {
  await using tier = await Tier.open()
  const balancer = tier.balancer({}, {}, LONG_TIMEOUT_CHECK)
  const web = tier.backend('web-2', 2)
  await untilReady(balancer, ['web-2'])
  const before = (await web.status()).services[0]?.pid
  const file = join(web.directory, 'muster.yaml')
  const config = JSON.parse(readFileSync(file, 'utf8')) as {
    services: Record<string, { env: object; port: number }>
  }
  const { web: first } = config.services
  if (first === undefined) throw new Error('no service')
  const write = (services: object) => writeFileSync(file, JSON.stringify({ ...config, services }))
  const load = loadOn(tier)
  const second = { ...first, env: { ...first.env, PORT: '3001', SERVER_NAME: 'second' }, port: 3001 }
  write({ web: first, second })
  await tier.signal('web-2', 'HUP')
  await untilReady(balancer, ['web-2:3000', 'web-2:3001'])
  write({
    web: { ...first, env: { ...first.env, SERVER_TAG: 'changed' } },
    second: { ...second, weight: 3 },
  })
  await tier.signal('web-2', 'HUP')
  const isRenewed = async () => {
    const status = await web.status()
    const service = status.services.find(({ name }) => name === 'web')
    return service?.state === 'ready' && service.pid !== before
  }
  await eventually(isRenewed, done => done)
  await untilReady(balancer, ['web-2:3000', 'web-2:3001'])
  write({ second: { ...second, weight: 3 } })
  await tier.signal('web-2', 'HUP')
  await eventually(
    async () => (await web.status()).services.map(({ name }) => name).join(),
    names => names === 'second',
  )
  await untilReady(balancer, ['web-2'])
  const { lost, doubled, unknown } = await verdictOn(tier, load)
  expect({ lost, doubled, unknown }).toEqual({ lost: 0, doubled: 0, unknown: 0 })
})
