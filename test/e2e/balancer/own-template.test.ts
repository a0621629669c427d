/**
 * Tests custom templates, which users make from their existing `haproxy.cfg`, including the lines that
 * distributions put in that file.
 */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { programPath } from '../../harness/programs.ts'
import { ask, askMany, poolOf, Tier, type TierAgent, untilReady } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'

/**
 * Returns a template for a site on port 8080. `global` is a line for the `global` section, and
 * `options` is appended to each `server` line.
 */
function templateOf(tier: Tier, global: string, options: string): string {
  return `global
  ${global}
defaults
  mode http
  timeout connect 1s
  timeout client 9s
  timeout server 9s
listen web
  bind ${tier.ip(1)}:8080
{{#each addresses}}
  server {{host}} {{ip}}:{{port}} ${options}
{{/each}}
`
}

function balancerWith(tier: Tier, template: string, web: object = {}): TierAgent {
  const path = join(tier.directory, 'site.hbs')
  writeFileSync(path, template)
  return tier.balancer({ profile: 'local' }, { balancer: { template: path, pools: { web } } })
}

async function endGracefully(tier: Tier, agent: TierAgent): Promise<void> {
  await tier.signal(agent.name, 'TERM')
  expect(await agent.process.exited).toBe(0)
}

test('plan, doctor and the log warn about a setting that the template ignores, until the template uses it', async () => {
  await using tier = await Tier.open()
  const template = templateOf(tier, 'maxconn 100', 'check')
  const lb = balancerWith(tier, template, { sticky: 'cookie', min_servers: 2 })
  const warning =
    'balancer.pools.web.sticky has no effect, because your HAProxy template does not use it'
  const doctor = () => tier.ask(lb, 'doctor').catch((failure: Error) => failure.message)
  await eventually(
    () => lb.status(),
    status => status.balancer !== undefined,
  )

  expect(await tier.ask(lb, 'plan')).toContain(`warning: ${warning}`)
  expect(await doctor()).toContain(warning)
  expect(lb.process.output).toContain(warning)

  const cookie = '  cookie {{pool.web.cookieName}} insert\n'
  writeFileSync(join(tier.directory, 'site.hbs'), template + cookie)
  expect(await tier.ask(lb, 'plan')).not.toContain('no effect')
  await tier.ask(lb, 'apply')
  expect(await doctor()).not.toContain('no effect')

  writeFileSync(join(tier.directory, 'site.hbs'), template)
  await tier.ask(lb, 'apply')
  await eventually(
    () => lb.process.output.split(warning).length - 1,
    count => count === 2,
  )
})

test('HAProxy stays in the foreground and exits with its agent, even if the template says `daemon`', async () => {
  await using tier = await Tier.open()
  const template = templateOf(tier, 'daemon', 'check')
  let lb = balancerWith(tier, template)
  tier.web('web-2', 2)
  await tier.serf('web-2', 2, [...tier.joinQuickly(), '-tag=role=backend'])
  await untilReady(lb, ['web-2'])
  const found = (await lb.status()).balancer?.haproxy
  expect(found).toMatchObject({ state: 'ready', reloads: expect.any(Number) })
  expect(await ask(tier.site)).toBe('web-2')
  await endGracefully(tier, lb)
  await expect(ask(tier.site)).rejects.toThrow('ECONNREFUSED')

  const directory = join(lb.directory, 's')
  const master = `${join(lb.directory, 'r/haproxy-master.sock')},mode,600,level,admin`
  const inBackground = [
    programPath('haproxy'),
    '-W',
    '-S',
    master,
    '-f',
    join(directory, 'haproxy.cfg'),
  ]
  // Start HAProxy in the background, as earlier agents did.
  expect(await tier.run('haproxy', inBackground).exited).toBe(0)
  lb = balancerWith(tier, template)
  await eventually(
    async () => (await lb.status()).balancer?.haproxy.state,
    state => state === 'ready',
  )
  await untilReady(lb, ['web-2'])
  await endGracefully(tier, lb)
  await expect(ask(tier.site)).rejects.toThrow('ECONNREFUSED')
})

test('a server without a health check leaves rotation soon after its host dies, but stays if only its agent died', {
  tags: 'slow',
}, async () => {
  await using tier = await Tier.open()
  const lb = balancerWith(tier, templateOf(tier, 'maxconn 1000', 'maxconn 100'))
  const names = ['web-2', 'web-3', 'web-4']
  const webs = names.map((name, at) => tier.web(name, at + 2))
  const serfs = await Promise.all(
    names.map((name, at) => tier.serf(name, at + 2, [...tier.joinQuickly(), '-tag=role=backend'])),
  )
  await untilReady(lb, names)
  await tier.signal('web-2-web', 'KILL')
  await webs[0]?.exited
  for (const name of ['web-2', 'web-3']) await tier.signal(name, 'KILL')
  await Promise.all(serfs.slice(0, 2).map(agent => agent.process.exited))
  await eventually(
    () => askMany(tier.site),
    responses => responses.join() === 'web-3,web-4',
  )
  // Poll for the reason, because a dead server can be ejected before its member is marked as failed.
  await eventually(
    async () => new Map((await poolOf(lb)).map(({ name, why }) => [name, why?.code])),
    codes => codes.get('web-2') === 'failed-silent' && codes.get('web-3') === 'failed-answers',
  )
  await tier.signal('web-3-web', 'KILL')
  await tier.signal('web-4-web', 'KILL')
  await tier.signal('web-4', 'KILL')
  await eventually(
    () => poolOf(lb),
    servers => servers.every(({ state }) => state === 'maint'),
  )
})

test('a server that is hard-coded in the template raises a warning while it is down, and muster why can explain it', async () => {
  await using tier = await Tier.open()
  const lines = `  server old ${tier.ip(2)}:3000 check\n  server gone ${tier.ip(3)}:3000 check inter 200\n`
  tier.web('old', 2)
  const lb = balancerWith(tier, `${templateOf(tier, '', 'check')}${lines}`)
  await eventually(
    () => tier.ask(lb, 'status'),
    text => /^warning.*: gone fails its health check\.$/m.test(text),
  )
  await expect(tier.ask(lb, 'why', 'gone')).rejects.toThrow("is failing HAProxy's health check")
})

test('a pool whose only server is disabled in the template raises no alert, and drain says that the server is hard-coded', async () => {
  await using tier = await Tier.open()
  const lb = balancerWith(
    tier,
    `${templateOf(tier, '', 'check')}  server sorry ${tier.ip(3)}:3000 disabled\n`,
  )
  await eventually(
    () => tier.ask(lb, 'why', 'web'),
    text => text.includes('its servers are disabled in the template'),
  )
  expect(await tier.ask(lb, 'doctor').catch(String)).not.toContain('has no server')
  await expect(tier.ask(lb, 'drain', 'web/sorry')).rejects.toThrow('is hard-coded')
})
