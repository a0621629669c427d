// @module-tag system
import { mkdtemp, readdir, readFile, rename, rm, writeFile } from 'node:fs/promises'
import { request } from 'node:http'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { afterEach, expect, test } from 'vitest'
import { silentLog, systemClock, systemRandom } from '../../base/tools/index.ts'
import type { Balancer } from './balancer.ts'
import { type BalancerConfig, socketPaths } from './config/config.ts'
import { readServerCounters } from './drivers/queries.ts'
import type { FrontendSettings } from './config/schema.ts'
import { BUILT_IN_TEMPLATES } from './file/built-in-templates.ts'
import type { WantedServer } from '../pool/index.ts'
import { startBalancer } from './start.ts'
import { endAll, endings, freshPort, get, rig, web } from '../../../test/support/index.ts'
import { frontendsOf, poolsOf } from '../../../test/support/balancer-settings.ts'
import { until } from '../../../test/harness/wait.ts'

afterEach(endAll)

test('a ready server enters and leaves rotation without a reload', async () => {
  const { start, port, config } = await rig()
  const balancer = await start()
  await balancer.whenIdle()
  const a = await web('127.0.21.2')
  const b = await web('127.0.21.3')
  balancer.setServers([a.server])
  await until(async () => (await get(port)).status === 200)
  balancer.setServers([a.server, b.server])
  await until(() => balancer.status().pools[0]?.servers.filter(s => s.state === 'ready').length === 2)
  await balancer.whenIdle() // The status shows the decision, which may not have been applied yet.
  const bodies = new Set<string>()
  for (let i = 0; i < 8; i++) bodies.add((await get(port, i % 2 ? 'POST' : 'GET')).body)
  expect([...bodies].sort()).toEqual(['127.0.21.2', '127.0.21.3'])
  expect(await readFile(config.configPath, 'utf8')).toContain(
    `127.0.21.3:${b.server.port} id 102 tcp-ut 3s check weight 1 # ${b.server.name}`,
  )
  balancer.setServers([a.server, { ...b.server, liveness: 'withdrawn' }])
  await until(() => balancer.status().pools[0]?.servers.length === 1)
  await balancer.whenIdle()
  expect(
    balancer.addMemberNames('WantedServer web/slot1 is UP, web.unsafe/slot2 via web/slot2; web/slot3'),
  ).toBe(
    `WantedServer web/slot1 (${a.server.name}) is UP, web.unsafe/slot2 (${b.server.name}) via web/slot2 (${b.server.name}); web/slot3`,
  )
  for (let i = 0; i < 6; i++) expect((await get(port)).body).toBe('127.0.21.2')
  expect(balancer.status()).toMatchObject({ reloads: 0, problem: undefined, missingSettings: [] })
})

function stateOf(balancer: Balancer, server: WantedServer): string | undefined {
  return balancer.status().pools[0]?.servers.find(other => other.name === server.name)?.state
}

test('a plain server gets traffic as soon as it responds, and not before', async () => {
  const { start, port } = await rig()
  const balancer = await start()
  const a = await web('127.0.21.2')
  const dead: WantedServer = {
    ...a.server,
    name: 'dead',
    host: 'dead',
    ip: '127.0.21.4',
    state: 'plain',
  }
  balancer.setServers([{ ...a.server, state: 'plain' }, dead])
  await until(() => stateOf(balancer, a.server) === 'ready')
  for (let i = 0; i < 10; i++) expect((await get(port)).status).toBe(200)
  expect(stateOf(balancer, dead)).toBe('entering')
  expect(balancer.status().reloads).toBe(0)
})

test('a server that is announced as ready but does not respond gets no traffic, and the status says why', async () => {
  const { start } = await rig()
  const balancer = await start()
  const a = await web('127.0.21.2')
  balancer.setServers([{ ...a.server, ip: '127.0.21.4' }])
  const reason = () => balancer.status().pools[0]?.servers[0]?.reason
  await until(() => JSON.stringify(reason()).includes('nothing is listening on'))
  expect(stateOf(balancer, a.server)).toBe('entering')
})

// With many slots, the agent queries HAProxy only about the server that is leaving.
test.each([20, 200])(
  'a member that left is drained, so its open request completes before its server is removed (%i slots)',
  async slots => {
    const { start, port } = await rig({ pools: poolsOf({ web: { slots } }) })
    const balancer = await start()
    const a = await web('127.0.21.2')
    const b = await web('127.0.21.3')
    let release: (() => void) | undefined
    a.http.removeAllListeners('request')
    a.http.on('request', (_, response) => {
      release = () => response.end('slow')
    })
    balancer.setServers([a.server])
    await until(() => stateOf(balancer, a.server) === 'ready')
    const slow = get(port)
    await until(() => release !== undefined)
    balancer.setServers([{ ...a.server, liveness: 'left' }, b.server])
    await until(
      () => stateOf(balancer, b.server) === 'ready' && stateOf(balancer, a.server) === 'drain',
    )
    await balancer.whenIdle()
    for (let i = 0; i < 5; i++) expect((await get(port)).body).toBe('127.0.21.3')
    const reasonOfLeft = () =>
      balancer.status().pools[0]?.servers.find(({ liveness }) => liveness === 'left')?.reason
    await balancer.whenIdle()
    expect(reasonOfLeft()).toMatchObject({ requests: 1 })
    release?.()
    expect((await slow).body).toBe('slow')
    await until(() => stateOf(balancer, a.server) === undefined)
  },
)

test('a new agent adopts the running HAProxy and its servers without a reload', async () => {
  const { start, port } = await rig()
  const first = await start()
  const a = await web('127.0.21.2')
  const b = await web('127.0.21.3')
  first.setServers([a.server, b.server])
  await until(() => stateOf(first, b.server) === 'ready' && stateOf(first, a.server) === 'ready')
  const { workerPid } = first.status().haproxy
  await first.stop({ keepHaproxy: true })
  const second = await start()
  await second.whenIdle()
  expect(second.status().haproxy).toMatchObject({ workerPid, adopted: true })
  expect(
    second.status().pools[0]?.servers.map(({ name, state, liveness }) => ({ name, state, liveness })),
  ).toEqual([
    { name: a.server.name, state: 'ready', liveness: 'unclaimed' },
    { name: b.server.name, state: 'ready', liveness: 'unclaimed' },
  ])
  second.setServers([b.server])
  await second.whenIdle()
  for (let i = 0; i < 4; i++) expect((await get(port)).status).toBe(200)
  second.setServers([a.server, b.server])
  await second.whenIdle()
  expect(second.status()).toMatchObject({ reloads: 0, runtimeCommands: 0 })
})

test.each(['another file is configured', 'every file is lost'])(
  'a new agent adopts HAProxy with all its servers, and then applies its configuration, even if %s',
  async what => {
    const { start, port, config, haproxyProcess } = await rig()
    const first = await start()
    const a = await web('127.0.21.2')
    const b = await web('127.0.21.3')
    first.setServers([a.server, b.server])
    await until(() => stateOf(first, b.server) === 'ready' && stateOf(first, a.server) === 'ready')
    await first.stop({ keepHaproxy: true })
    const isLost = what === 'every file is lost'
    if (isLost) for (const end of ['', '.loaded']) await rm(`${config.configPath}${end}`)
    const other = isLost ? config.configPath : join(config.runDir, 'other.cfg')
    const deps = { clock: systemClock, random: systemRandom, log: silentLog, haproxyProcess }
    const next: BalancerConfig = {
      ...config,
      configPath: other,
      pools: poolsOf({ web: { balance: 'roundrobin' } }),
    }
    const second = await startBalancer(next, deps)
    endings.push(() => second.stop({ keepHaproxy: true }))
    const responses: number[] = []
    const isActive = () => second.status().reloads === 1 && second.status().problem === undefined
    await until(async () => responses.push((await get(port)).status) > 0 && isActive())
    await second.whenIdle()
    second.setServers([a.server, b.server])
    await second.whenIdle()
    for (let i = 0; i < 20; i++) responses.push((await get(port)).status)
    expect(responses.filter(status => status !== 200)).toEqual([])
    expect(second.status().pools[0]?.servers.map(({ name, state }) => ({ name, state }))).toEqual([
      { name: a.server.name, state: 'ready' },
      { name: b.server.name, state: 'ready' },
    ])
    expect(await readFile(config.configPath, 'utf8')).toContain('balance roundrobin')
  },
)

test.each([
  { name: 'built-in', template: 'slots' as const },
  { name: 'own', template: { path: 'own.hbs', source: BUILT_IN_TEMPLATES.slots } },
])(
  'if no file can be written, servers still get traffic, and the status shows the problem ($name template)',
  async ({ template }) => {
    const { port, config, haproxyProcess } = await rig()
    const directory = join(config.runDir, 'state')
    const deps = { clock: systemClock, random: systemRandom, log: silentLog, haproxyProcess }
    const balancer = await startBalancer(
      { ...config, template, configPath: join(directory, 'haproxy.cfg') },
      deps,
    )
    endings.push(() => balancer.stop({ keepHaproxy: true }))
    const a = await web('127.0.21.2')
    balancer.setServers([a.server])
    await until(() => stateOf(balancer, a.server) === 'ready')
    await rename(directory, `${directory}-away`)
    const b = await web('127.0.21.3')
    balancer.setServers([{ ...a.server, liveness: 'withdrawn' }, b.server])
    await until(() => stateOf(balancer, b.server) === 'ready')
    await balancer.whenIdle()
    for (let i = 0; i < 10; i++) expect((await get(port)).body).toBe('127.0.21.3')
    expect(balancer.status().haproxy.state).toBe('ready')
    expect(balancer.status().problem?.message).toContain('configuration file cannot be written')
    await rename(`${directory}-away`, directory)
    await until(() => balancer.status().problem === undefined)
    expect(await readFile(join(directory, 'haproxy.cfg'), 'utf8')).toContain(b.server.name)
  },
)

test.each(['slots', 'named'] as const)(
  "if a pool's only server moves to another port, the old port gets traffic until the new one responds (%s)",
  async template => {
    const { start, port } = await rig({ template })
    const balancer = await start()
    const old = (await web('127.0.21.2')).server
    const next = (await web('127.0.21.2')).server
    balancer.setServers([{ ...old, state: 'plain' }])
    await until(() => stateOf(balancer, old) === 'ready')
    balancer.setServers([
      { ...old, state: 'plain', liveness: 'withdrawn' },
      { ...next, state: 'plain' },
    ])
    const responses: number[] = []
    const ports = () => balancer.status().pools[0]?.servers.map(server => server.port) ?? []
    await until(
      async () => responses.push((await get(port)).status) > 50 && ports().join() === `${next.port}`,
    )
    await balancer.whenIdle()
    for (let i = 0; i < 20; i++) responses.push((await get(port)).status)
    expect(responses.filter(status => status !== 200)).toEqual([])
  },
)

test.each(['has no saved servers', 'was changed'])(
  'an adopted HAProxy keeps its servers until the agent has joined the cluster, if the template %s',
  async what => {
    const dir = await mkdtemp(join(tmpdir(), 'mbt-'))
    endings.push(() => rm(dir, { recursive: true }))
    const path = join(dir, 'classic.hbs')
    const { config, port, haproxyProcess } = await rig({ template: { path } })
    const head =
      'defaults\n  mode http\n  timeout connect 1s\n  timeout client 9s\n  timeout server 9s\n'
    const site = `listen site\n  bind 127.0.21.1:${port}\n`
    await writeFile(
      path,
      `${head}${site}{{#each addresses}}  server {{host}} {{ip}}:{{port}} check\n{{/each}}`,
    )
    const deps = { clock: systemClock, random: systemRandom, log: silentLog, haproxyProcess }
    const first = await startBalancer(config, deps)
    endings.push(() => first.stop({ keepHaproxy: true }))
    const a = await web('127.0.21.2')
    first.setServers([a.server])
    await until(() => stateOf(first, a.server) === 'ready')
    await first.whenIdle()
    await first.stop({ keepHaproxy: true })
    if (what === 'has no saved servers') await rm(`${config.configPath}.servers`)
    const template = what === 'was changed' ? 'slots' : config.template
    const second = await startBalancer({ ...config, template }, deps)
    endings.push(() => second.stop({ keepHaproxy: true }))
    const responses: number[] = []
    for (let i = 0; i < 20; i++) responses.push((await get(port)).status)
    await second.whenIdle()
    expect(second.status().problem?.message).toContain('until this agent has joined')
    second.setServers([a.server], { joinedAtMs: systemClock.nowMs() })
    await until(
      async () =>
        responses.push((await get(port)).status) > 60 && second.status().problem === undefined,
    )
    await second.whenIdle()
    for (let i = 0; i < 10; i++) responses.push((await get(port)).status)
    expect(responses.filter(status => status !== 200)).toEqual([])
    expect(stateOf(second, a.server)).toBe('ready')
  },
)

test('sixty servers that join at once all get traffic after at most three reloads', async () => {
  const { start } = await rig()
  const balancer = await start()
  const { server } = await web('0.0.0.0')
  const servers = Array.from({ length: 60 }, (_, i): WantedServer => {
    const name = `n${i}`
    return { ...server, name, host: name, ip: `127.0.21.${i + 10}` }
  })
  for (let n = 10; n <= 60; n += 10) {
    balancer.setServers(servers.slice(0, n))
    await balancer.whenIdle()
  }
  await until(
    () => balancer.status().pools[0]?.servers.filter(({ state }) => state === 'ready').length === 60,
  )
  expect(balancer.status().reloads).toBeLessThanOrEqual(3)
})

test('the `named` template has one line per member, so HAProxy is reloaded when a member joins or leaves', async () => {
  const { start, port, config } = await rig({ template: 'named' })
  const balancer = await start()
  const a = await web('127.0.21.2')
  const b = await web('127.0.21.3')
  balancer.setServers([a.server, { ...b.server, state: 'plain' }])
  await until(() => stateOf(balancer, a.server) === 'ready' && stateOf(balancer, b.server) === 'ready')
  for (let i = 0; i < 4; i++) expect((await get(port, i % 2 ? 'POST' : 'GET')).status).toBe(200)
  expect(await readFile(config.configPath, 'utf8')).toContain(
    `server ${a.server.name} 127.0.21.2:${a.server.port}`,
  )
  balancer.setServers([{ ...a.server, state: 'draining' }, b.server])
  await until(() => stateOf(balancer, a.server) === 'drain')
  await balancer.whenIdle()
  for (let i = 0; i < 4; i++) expect((await get(port)).body).toBe('127.0.21.3')
  balancer.setServers([b.server], { members: new Map([[a.server.name, 'left']]) })
  await until(async () => !(await readFile(config.configPath, 'utf8')).includes(a.server.name))
  for (let i = 0; i < 4; i++) expect((await get(port)).body).toBe('127.0.21.3')
  expect(balancer.status().reloads).toBeGreaterThan(0)
})

test('a template that predates Muster works unchanged, and the status says which retry settings it lacks', async () => {
  const dir = await mkdtemp(join(tmpdir(), 'mbt-'))
  endings.push(() => rm(dir, { recursive: true }))
  const path = join(dir, 'classic.hbs')
  const frontPort = freshPort()
  const appPort = freshPort()
  await writeFile(
    path,
    `defaults
  mode http
  timeout connect 1s
  timeout client 10s
  timeout server 10s
listen site
  bind 127.0.21.1:${frontPort}
  server static 127.0.21.9:1 check
  {{#each addresses}}
  server {{ host }} {{ ip }}:${appPort} check
  {{/each}}
`,
  )
  const { start } = await rig({ template: { path } })
  const balancer = await start()
  const a = await web('127.0.21.2', appPort)
  balancer.setServers([{ ...a.server, state: 'plain' }])
  await until(async () => (await get(frontPort)).body === '127.0.21.2')
  await until(() => stateOf(balancer, a.server) === 'ready')
  expect(balancer.status().missingSettings.map(({ setting }) => setting)).toEqual([
    'option redispatch 1',
    'retry-on conn-failure empty-response',
    'option idle-close-on-response',
  ])
  await balancer.whenIdle()
  await balancer.stop({ keepHaproxy: true })
  const second = await start()
  await second.whenIdle()
  expect(second.status()).toMatchObject({
    reloads: 0,
    pools: [{ servers: [{ name: a.server.name, state: 'ready' }] }],
  })
  expect(second.status().pools[0]?.holdMs, 'no request waits where the template has no queue').toBe(0)
  second.setServers([{ ...a.server, state: 'draining' }])
  await until(() => stateOf(second, a.server) === 'drain')
  await second.whenIdle()
  expect((await get(frontPort)).status).toBe(503)
})

test('a template that predates Muster gets no servers from pools that this load balancer does not have', async () => {
  const dir = await mkdtemp(join(tmpdir(), 'mbt-'))
  endings.push(() => rm(dir, { recursive: true }))
  const path = join(dir, 'classic.hbs')
  const head = 'defaults\n  mode http\n  timeout connect 1s\n  timeout client 9s\n  timeout server 9s\n'
  const port = freshPort()
  const site = `listen site\n  bind 127.0.21.1:${port}\n`
  const { start } = await rig({ template: { path } }, { port })
  await writeFile(
    path,
    `${head}${site}{{#each addresses}}\n  server {{host}} {{ip}}:{{port}} check\n{{/each}}\n`,
  )
  const balancer = await start()
  const a = await web('127.0.21.2')
  const b = await web('127.0.21.3')
  balancer.setServers([
    a.server,
    { ...b.server, name: a.server.name, host: a.server.host, pool: 'api' },
  ])
  await until(() => stateOf(balancer, a.server) === 'ready')
  await balancer.whenIdle()
  for (let i = 0; i < 6; i++) expect((await get(port)).body).toBe('127.0.21.2')
})

test('a server whose name could break a configuration line is refused, counted and logged once', async () => {
  const { start, config } = await rig()
  const balancer = await start()
  const a = await web('127.0.21.2')
  const before = await readFile(config.configPath, 'utf8')
  const evil: WantedServer = { ...a.server, name: 'x\n  server evil 1.2.3.4:80' }
  balancer.setServers([evil, { ...a.server, port: 99_999 }, { ...a.server, ip: '1.2.3.4 backup' }])
  await balancer.whenIdle()
  expect(balancer.status()).toMatchObject({
    refused: 3,
    pools: [{ servers: [] }],
    runtimeCommands: 0,
    reloads: 0,
  })
  expect(await readFile(config.configPath, 'utf8')).toBe(before)
})

test('a killed HAProxy restarts with all of its servers', async () => {
  const { start, port } = await rig()
  const balancer = await start()
  const a = await web('127.0.21.2')
  balancer.setServers([a.server])
  await until(() => stateOf(balancer, a.server) === 'ready')
  await balancer.whenIdle()
  const { workerPid } = balancer.status().haproxy
  process.kill(workerPid as number, 'SIGKILL')
  await until(() => balancer.status().haproxy.workerPid !== workerPid)
  expect((await get(port)).body).toBe('127.0.21.2')
  await balancer.whenIdle()
  expect(balancer.status()).toMatchObject({ reloads: 0, problem: undefined })
})

test.each(['while the agent runs', 'before the agent starts'])(
  "if HAProxy's sockets are deleted %s, HAProxy recreates them and keeps its servers",
  async when => {
    const { port, config, haproxyProcess } = await rig()
    const runDir = join(config.runDir, 'run')
    const run = async () => {
      const deps = { clock: systemClock, random: systemRandom, log: silentLog, haproxyProcess }
      const balancer = await startBalancer({ ...config, runDir }, deps)
      endings.push(() => balancer.stop({ keepHaproxy: true }))
      return balancer
    }
    const first = await run()
    const a = await web('127.0.21.2')
    first.setServers([a.server])
    await until(() => stateOf(first, a.server) === 'ready')
    await first.whenIdle()
    if (when === 'before the agent starts') await first.stop({ keepHaproxy: true })
    await rm(runDir, { recursive: true })
    const second = when === 'before the agent starts' ? await run() : first
    const b = await web('127.0.21.3')
    second.setServers([{ ...a.server, liveness: 'withdrawn' }, b.server])
    await until(() => stateOf(second, b.server) === 'ready' && stateOf(second, a.server) === undefined)
    await second.whenIdle()
    for (let i = 0; i < 10; i++) expect((await get(port)).body).toBe('127.0.21.3')
    expect(second.status()).toMatchObject({ problem: undefined, haproxy: { state: 'ready' } })
  },
)

test("if HAProxy refuses a new agent's configuration, the previous configuration stays active", async () => {
  const { start, port, config, haproxyProcess } = await rig()
  const first = await start()
  const a = await web('127.0.21.2')
  first.setServers([a.server])
  await until(() => stateOf(first, a.server) === 'ready')
  await first.stop({ keepHaproxy: true })
  const deps = { clock: systemClock, random: systemRandom, log: silentLog, haproxyProcess }
  const second = await startBalancer(
    { ...config, pools: poolsOf({ web: { balance: 'url_param' } }) },
    deps,
  )
  endings.push(() => second.stop({ keepHaproxy: true }))
  await until(() => second.status().problem !== undefined)
  expect(second.status().problem?.message).toContain('balance url_param requires')
  expect(await readFile(`${config.configPath}.refused`, 'utf8')).toContain('balance url_param')
  expect((await get(port)).body).toBe('127.0.21.2')
})

test('no GET request is lost when a server is killed under load, and the dead server is put into maintenance', async () => {
  const { start, port } = await rig()
  const balancer = await start()
  const a = await web('127.0.21.2')
  const b = await web('127.0.21.3')
  balancer.setServers([a.server, b.server])
  await until(() => stateOf(balancer, a.server) === 'ready' && stateOf(balancer, b.server) === 'ready')
  let failed = 0
  for (let i = 0; i < 200; i++) {
    if (i === 50) {
      a.http.closeAllConnections()
      a.http.close()
    }
    if (i === 100) balancer.setServers([{ ...a.server, liveness: 'failed' }, b.server])
    if ((await get(port)).status !== 200) failed++
  }
  expect(failed).toBe(0)
  await until(() => stateOf(balancer, a.server) === 'maint')
})

test.each(['slots', 'named'] as const)(
  "a new HAProxy does not use the address of a failed member's server that was down (%s)",
  async template => {
    const { start } = await rig({ template, reloadSpacingMs: 1 })
    const first = await start()
    const a = await web('127.0.21.2')
    const b = await web('127.0.21.3')
    first.setServers([a.server, b.server])
    await until(() => [a, b].every(({ server }) => stateOf(first, server) === 'ready'))
    a.http.closeAllConnections()
    a.http.close()
    first.setServers([{ ...a.server, liveness: 'failed' }, b.server])
    await until(() => stateOf(first, a.server) === 'maint')
    await first.whenIdle()
    await first.stop({ keepHaproxy: false })
    await web(a.server.ip, a.server.port)
    const second = await start()
    await until(() => stateOf(second, b.server) === 'ready')
    expect(second.status().pools[0]?.servers).toHaveLength(1)
  },
)

test.each(['slots', 'named'] as const)(
  'a new HAProxy starts with every server from the last file in rotation, even those that were down (%s)',
  async template => {
    const { start, config } = await rig({ template, reloadSpacingMs: 1 })
    const first = await start()
    const a = await web('127.0.21.2')
    const b = await web('127.0.21.3')
    first.setServers([a.server, b.server])
    await until(() => [a, b].every(({ server }) => stateOf(first, server) === 'ready'))
    a.http.closeAllConnections()
    a.http.close()
    const lines = async () => (await readFile(config.configPath, 'utf8')).split('\n')
    const lineOf = async () =>
      (await lines()).find(line => line.includes(`${a.server.ip}:${a.server.port}`)) ?? ''
    await until(async () => (await lineOf()).includes(' disabled'))
    await first.stop({ keepHaproxy: false })
    await web(a.server.ip, a.server.port)
    const second = await start()
    expect(await lineOf()).not.toContain(' disabled')
    await until(() => stateOf(second, a.server) === 'ready')
  },
)

test('a stopped HAProxy leaves no sockets behind', async () => {
  const { start, config } = await rig()
  const balancer = await start()
  const sockets = async () => {
    // This also follows the symlink into the chroot.
    const names = await readdir(config.runDir, { recursive: true })
    return [...new Set(names.map(name => basename(name)))].filter(name => name.endsWith('.sock'))
  }
  expect(await sockets()).toHaveLength(5) // Two control sockets, the tarpit, the queue, and one for old workers.
  await balancer.stop({ keepHaproxy: false })
  expect(await sockets()).toEqual([])
})

test('if HAProxy is missing or too old, the error says so, and nothing is started', async () => {
  const { config, haproxyProcess } = await rig({ haproxy: '/nowhere/haproxy' })
  const deps = { clock: systemClock, random: systemRandom, log: silentLog, haproxyProcess }
  await expect(startBalancer(config, deps)).rejects.toThrow('install HAProxy 2.6')
  const old = join(config.runDir, 'old')
  await writeFile(old, '#!/bin/sh\necho "HAProxy version 2.2.9-2 2021/02/06"\n', { mode: 0o755 })
  await expect(startBalancer({ ...config, haproxy: old }, deps)).rejects.toThrow('is version 2.2.9-2')
  expect(haproxyProcess.status().state).toBe('stopped')
})

test('when a server dies, GET requests are retried but POST requests are not, and the status counts retries until a reload', async () => {
  const { start, port, config } = await rig()
  const balancer = await start()
  const a = await web('127.0.21.2')
  const b = await web('127.0.21.3')
  const seen: string[] = []
  for (const { http } of [a, b]) {
    http.removeAllListeners('request')
    http.on('request', (asked, response) => {
      seen.push(asked.method ?? '')
      if (seen.length === 1) asked.socket.destroy()
      else response.end('good')
    })
  }
  balancer.setServers([a.server, b.server])
  await until(() => stateOf(balancer, a.server) === 'ready' && stateOf(balancer, b.server) === 'ready')
  expect((await get(port, 'POST')).status).toBe(502)
  expect(seen).toEqual(['POST'])
  seen.length = 0
  expect((await get(port, 'GET')).body).toBe('good')
  expect(seen).toEqual(['GET', 'GET'])
  const retries = () => balancer.status().pools[0]?.retries
  const { servers } = await readServerCounters(socketPaths(config), systemClock, () => undefined)
  const traffic = servers.map(server => ({ ...server, pool: 'web', backends: [] }))
  balancer.addTrafficSample({ spanMs: 1_000, servers: traffic, pools: new Map() })
  expect(retries()).toBe(1)
  await balancer.apply(undefined, { actor: 'a test', causes: [], reload: true })
  expect(retries()).toBe(0)
})

test("if another process is using a frontend's address, the error says so before anything is started", async () => {
  const taken = await web('127.0.21.1')
  const { config, haproxyProcess } = await rig({
    frontends: frontendsOf({ www: { bind: `127.0.21.1:${taken.server.port}`, pool: 'web' } }),
  })
  const deps = { clock: systemClock, random: systemRandom, log: silentLog, haproxyProcess }
  await expect(startBalancer(config, deps)).rejects.toThrow(/cannot listen on .* uses it/)
  expect(haproxyProcess.status().state).toBe('stopped')
})

test('with `transparent` on the bind line, a load balancer starts even if its host does not have that address yet', async () => {
  const port = freshPort()
  const bind = [`127.0.21.1:${port}`, `192.0.2.1:${port} transparent`]
  const { start } = await rig({ frontends: frontendsOf({ www: { bind, pool: 'web' } }) }, { port })
  const { server } = await web('127.0.21.2')
  const balancer = await start()
  balancer.setServers([server])
  await until(() => stateOf(balancer, server) === 'ready')
  expect((await get(port)).body).toBe('127.0.21.2')
})

const FRONTEND = frontendsOf({ www: { bind: ':80', pool: 'web' } })['www'] as FrontendSettings

test.each([
  [
    'in a list of binds',
    (bind: string) => ({
      frontends: frontendsOf({ www: { bind: ['127.0.21.1:0', bind], pool: 'web' } }),
    }),
  ],
  [
    'between commas',
    (bind: string) => ({ frontends: { www: { ...FRONTEND, bind: [`127.0.21.1:0,${bind}`] } } }),
  ],
  [
    'in the statistics listener',
    (bind: string) => ({ stats: { ip: '127.0.21.1', port: Number(bind.split(':')[1]) } }),
  ],
])(
  'an address that another HAProxy is listening on is refused rather than shared: %s',
  async (_, taken) => {
    const first = await rig()
    await first.start()
    const { config, haproxyProcess } = await rig(taken(`127.0.21.1:${first.port}`))
    const deps = { clock: systemClock, random: systemRandom, log: silentLog, haproxyProcess }
    await expect(startBalancer(config, deps)).rejects.toThrow(
      `cannot listen on 127.0.21.1:${first.port}: `,
    )
    expect(haproxyProcess.status().state).toBe('stopped')
  },
)

test('if a newly configured port is in use, HAProxy listens on it soon after it becomes free', async () => {
  const { start, config, haproxyProcess } = await rig()
  const first = await start()
  await first.stop({ keepHaproxy: true })
  const taken = await web('127.0.21.1')
  const deps = { clock: systemClock, random: systemRandom, log: silentLog, haproxyProcess }
  const more = { bind: `127.0.21.1:${taken.server.port}`, pool: 'web' }
  const second = await startBalancer(
    { ...config, frontends: { ...config.frontends, ...frontendsOf({ more }) } },
    deps,
  )
  endings.push(() => second.stop({ keepHaproxy: true }))
  await until(() => second.status().problem?.message.includes('uses it') === true)
  const a = await web('127.0.21.2')
  // In the meantime, the running configuration still follows changes to the servers.
  second.setServers([a.server])
  await until(() => stateOf(second, a.server) === 'ready')
  taken.http.closeAllConnections()
  taken.http.close()
  await until(() => second.status().problem === undefined)
  expect((await get(taken.server.port)).body).toBe('127.0.21.2')
})

test('a server that is down gets no traffic after a reload', async () => {
  const { start, port } = await rig({ template: 'named' })
  const balancer = await start()
  const a = await web('127.0.21.2')
  const b = await web('127.0.21.3')
  const c = await web('127.0.21.4')
  balancer.setServers([a.server, b.server])
  await until(() => [a, b].every(({ server }) => stateOf(balancer, server) === 'ready'))
  a.http.closeAllConnections()
  a.http.close()
  await until(() => stateOf(balancer, a.server) === 'down')
  balancer.setServers([a.server, b.server, c.server])
  await until(() => stateOf(balancer, c.server) === 'ready')
  await balancer.whenIdle()
  expect(stateOf(balancer, a.server)).toBe('down')
  for (let i = 0; i < 4; i++) expect((await get(port)).status).toBe(200)
})

test('the sticky cookie for a server is the same on every load balancer', async () => {
  const pools = poolsOf({ web: { sticky: 'cookie' } })
  const first = await rig({ pools })
  const second = await rig({ pools })
  const a = await web('127.0.21.2')
  const cookies: string[] = []
  for (const { start, port } of [first, second]) {
    const balancer = await start()
    balancer.setServers([a.server])
    await until(() => stateOf(balancer, a.server) === 'ready')
    cookies.push(
      await new Promise(resolve => {
        request({ host: '127.0.21.1', port, agent: false }, response => {
          response.resume()
          resolve(String(response.headers['set-cookie']))
        }).end()
      }),
    )
  }
  expect(cookies[0]).toMatch(/^SRV=[0-9a-f]{16};/)
  expect(cookies[1]).toBe(cookies[0])
})
