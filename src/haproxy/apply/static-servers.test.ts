// @module-tag system
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterEach, expect, test } from 'vitest'
import { endAll, get, rig, web } from '../../../test/support/index.ts'
import { settingsOf } from '../../../test/support/balancer-settings.ts'
import { until } from '../../../lab/harness/wait.ts'

afterEach(endAll)

/** A haproxy.cfg with two backends for the same hosts, and loops for members. */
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

test('a server of the template is listed once when its host joins, and drains with it; others stay', async () => {
  const made = await rig({
    reloadSpacingMs: 1,
    ...settingsOf({ pools: { web: {}, api: {} }, frontends: { www: { bind: ':80', pool: 'web' } } }),
  })
  const [page, second, other] = [
    await web('127.0.21.41'),
    await web('127.0.21.41'),
    await web('127.0.21.42'),
  ]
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
  const [, api] = balancer.status().pools // the same host has another server there
  expect(api?.staticServers).toMatchObject([{ name: 'one', state: 'ready' }])

  const two = { ...other.server, name: 'two', host: 'two' }
  balancer.setServers([{ ...member, liveness: 'withdrawn' }, two]) // its process may still stop
  await until(() => stateOf('one').join() === 'maint') // so that its member does not wait for sticky clients
  balancer.setServers([{ ...member, liveness: 'left' }, two])
  await until(() => stateOf('one').join() === 'ready')
  await until(async () => new Set(await answers()).size === 2)
  expect(balancer.status()).toMatchObject({ drifts: [], lacksAccessLog: true })
})

test('a member with the name of another server in the template gets a name of its own', async () => {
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
