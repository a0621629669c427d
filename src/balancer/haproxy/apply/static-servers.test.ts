// @module-tag haproxy
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterEach, expect, test } from 'vitest'
import { endAll, get, rig, web } from '../../../../test/support/index.ts'
import { settingsOf } from '../../../../test/support/balancer-settings.ts'
import { until } from '../../../../test/harness/wait.ts'
import { systemClock } from '../../../base/tools/index.ts'
import { socketPaths } from '../config/config.ts'
import { createRequestCounter } from '../drivers/queries.ts'

afterEach(endAll)

/**
 * A template with two backends that have static servers on the same host, and a loop over the members
 * in each backend.
 */
const template = (port: number, webPort: number, apiPort: number) => `global
  httpclient.ssl.verify none
defaults
  mode http
  timeout connect 1s
  timeout client 9s
  timeout server 9s
listen web
  bind 127.0.21.1:${port}
  use_backend api if { path /api }
  server one 127.0.21.41:${webPort} check inter 100ms
{{#each pool.web.servers}}
  server {{server}} {{address}} check
{{/each}}
backend api
  server one 127.0.21.41:${apiPort}
{{#each pool.api.servers}}
  server {{server}} {{address}} check
{{/each}}
`

test('a static server is listed only once when its host joins, and drains with that member while other servers stay', async () => {
  const made = await rig({
    reloadSpacingMs: 1,
    ...settingsOf({ pools: { web: {}, api: {} }, frontends: { www: { bind: ':80', pool: 'web' } } }),
  })
  const page = await web('127.0.21.41')
  const second = await web('127.0.21.41')
  const other = await web('127.0.21.42')
  const path = join(made.config.runDir, 'own.hbs')
  await writeFile(path, template(made.port, page.server.port, second.server.port))
  Object.assign(made.config, { template: { path } })
  const balancer = await made.start()
  const stateOf = (name: string) => {
    const { staticServers, servers } = balancer.status().pools[0] ?? { staticServers: [], servers: [] }
    return [...staticServers, ...servers]
      .filter(server => server.name === name)
      .map(({ state }) => state)
  }
  await until(() => stateOf('one').join() === 'ready')

  const member = { ...page.server, name: 'one', host: 'one' }
  balancer.setServers([member, { ...other.server, name: 'two', host: 'two' }])
  await until(() => stateOf('two').join() === 'ready')
  const file = await readFile(made.config.configPath, 'utf8')
  expect(file.match(/server \w+ \S+/g)?.map(line => line.split(' ')[1])).toEqual(['one', 'two', 'one'])
  expect(balancer.status().pools[0]?.staticServers).toEqual([])

  balancer.setServers([
    { ...member, state: 'draining' },
    { ...other.server, name: 'two', host: 'two' },
  ])
  await until(() => stateOf('one').join() === 'drain')
  const answers = () => Promise.all([1, 2, 3, 4].map(async () => (await get(made.port)).body))
  await until(async () => new Set(await answers()).size === 1)
  // In the `api` backend, the same host has a different server, which must not drain.
  const [, api] = balancer.status().pools
  expect(api?.staticServers).toMatchObject([{ name: 'one', state: 'ready' }])

  const two = { ...other.server, name: 'two', host: 'two' }
  // The member's process may still be stopping.
  balancer.setServers([{ ...member, liveness: 'withdrawn' }, two])
  // The server goes into maintenance, so that its member doesn't wait for sticky clients.
  await until(() => stateOf('one').join() === 'maint')
  balancer.setServers([{ ...member, liveness: 'left' }, two])
  await until(() => stateOf('one').join() === 'ready')
  await until(async () => new Set(await answers()).size === 2)
  expect(balancer.status()).toMatchObject({ drifts: [], lacksAccessLog: true })
})

test('a member with the same name as a static server in the template gets a different name', async () => {
  const made = await rig({ reloadSpacingMs: 1 })
  const { server } = await web('127.0.21.43')
  const path = join(made.config.runDir, 'own.hbs')
  const text = template(made.port, 1, 1).replace(/\{\{#each pool.api[^]*?\{\{\/each\}\}/, '')
  await writeFile(path, text)
  Object.assign(made.config, { template: { path } })
  const balancer = await made.start()
  balancer.setServers([{ ...server, name: 'one', host: 'one' }])
  await until(async () => (await get(made.port)).body === '127.0.21.43')
  expect(await readFile(made.config.configPath, 'utf8')).toContain(`server one:${server.port} `)
})

/** Starts a load balancer whose only backend contains `lines` and a loop over the members. */
async function balancerWith(lines: string) {
  const made = await rig({ reloadSpacingMs: 1 })
  const path = join(made.config.runDir, 'own.hbs')
  const text = template(made.port, 1, 1).replace(/ {2}use_backend.*\n.*\n/, `${lines}\n`)
  await writeFile(path, text.replace(/backend api[^]*/, ''))
  Object.assign(made.config, { template: { path } })
  const balancer = await made.start()
  const servers = () => balancer.status().pools[0]?.servers ?? []
  const answers = async () =>
    new Set(await Promise.all([1, 2, 3, 4, 5, 6].map(async () => (await get(made.port)).body)))
  return { made, path, balancer, servers, responses: answers }
}

test.for(['server parked ADDRESS check disabled', 'default-server disabled\n  server parked ADDRESS'])(
  'a static server stays disabled when its host joins, until the template no longer says: %s',
  async lines => {
    const old = await web('127.0.21.44')
    const parked = await web('127.0.21.45')
    const own = `  server old 127.0.21.44:${old.server.port}\n  ${lines}`
    const {
      path,
      balancer,
      servers,
      responses: answers,
    } = await balancerWith(own.replace('ADDRESS', `127.0.21.45:${parked.server.port}`))
    balancer.setServers([parked.server])
    await until(() => !['new', 'unproven', undefined].includes(servers()[0]?.reason.code))
    await balancer.whenIdle()
    const place = `${path}:${9 + own.split('\n').length}`
    expect(servers()).toMatchObject([{ state: 'maint', reason: { code: 'disabled', place } }])
    expect(await answers()).toEqual(new Set(['127.0.21.44']))

    await writeFile(path, (await readFile(path, 'utf8')).replace(' disabled', ' weight 1'))
    await balancer.apply(undefined, { actor: 'operator', causes: [] })
    await until(async () => (await answers()).has('127.0.21.45'))
  },
)

test('members get traffic even if their names collide with the names or cookies of static servers', async () => {
  const { made, balancer, servers } = await balancerWith(
    '  server-template node 2 127.0.21.46:1 check\n  server old 127.0.21.46:2 cookie crumb check',
  )
  const { server } = await web('127.0.21.47')
  const others = [await web('127.0.21.48'), await web('127.0.21.49')]
  const names = ['node1', 'crumb', 'fine']
  balancer.setServers(
    [server, ...others.map(other => other.server)].map((member, at) => {
      const name = names[at] ?? ''
      return { ...member, name, host: name }
    }),
  )
  await until(() => servers().filter(({ state }) => state === 'ready').length === 3)
  const file = await readFile(made.config.configPath, 'utf8')
  expect(file).toContain(`server node1:${server.port} `)
  expect(file).toContain('server crumb:')
  expect(balancer.status().pools[0]?.staticServers.map(({ name }) => name)).toEqual([
    'old',
    'node1',
    'node2',
  ])
})

test('a server line without a port belongs to the member at that address, and a drain counts its requests', async () => {
  const { server } = await web('127.0.21.50')
  const { made, balancer, servers } = await balancerWith(
    `  server g1 127.0.21.50 check port ${server.port}\n  server g2 127.0.21.51`,
  )
  balancer.setServers([server])
  await until(() => servers()[0]?.state === 'ready')
  expect((await readFile(made.config.configPath, 'utf8')).match(/127\.0\.21\.50/g)).toHaveLength(1)
  expect(balancer.status().pools[0]?.staticServers).toMatchObject([{ address: '127.0.21.51' }])
  const count = createRequestCounter(socketPaths(made.config), systemClock, key =>
    balancer.findAnnouncedEndpoints(key),
  )
  const endpoint = `127.0.21.50:${server.port}`
  const isOpen = async () => (await count([endpoint])).get(endpoint)?.isOpen
  expect(await isOpen()).toBe(true)
  balancer.setServers([{ ...server, state: 'draining' }])
  await until(async () => (await isOpen()) === false)
  balancer.setServers([{ ...server, liveness: 'left' }])
  await until(() => balancer.status().pools[0]?.staticServers[0]?.state === 'ready')
})

test('a static server on the local host needs no health check, unless it belongs to a member', async () => {
  const { server } = await web('127.0.0.1')
  const { balancer } = await balancerWith(`  server certbot 127.0.0.1:${server.port}`)
  const unchecked = () => balancer.status().missingSettings.flatMap(({ servers = [] }) => servers)
  expect(unchecked()).toEqual([])
  balancer.setServers([server])
  await until(() => unchecked().join() === 'web/certbot')
})

test('the status explains that a member on a server line with `backup` is only a fallback', async () => {
  const { server } = await web('127.0.21.52')
  const { balancer, servers } = await balancerWith(
    '  server main 127.0.21.53:1\n  default-server backup',
  )
  balancer.setServers([server])
  await until(() => servers()[0]?.state === 'ready')
  expect(servers()[0]?.reason).toEqual({ code: 'backup-line' })
})
