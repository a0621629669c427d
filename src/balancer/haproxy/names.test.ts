/**
 * Uses a real HAProxy to test many pools and domains, and the old workers that reloads leave behind.
 */
// @module-tag system
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { connect } from 'node:net'
import { afterEach, expect, test } from 'vitest'
import { until } from '../../../test/harness/wait.ts'
import { settingsOf } from '../../../test/support/balancer-settings.ts'
import { endAll, endings, freshPort, rig, web } from '../../../test/support/drivers/haproxy-rig.ts'
import { curl, SITE_IP, STATUS } from '../../../test/support/drivers/site.ts'
import { chooseSurplusWorkers } from './drivers/haproxy-process.ts'
import { loadTemplate } from './load-template.ts'
import { ServerLayout } from './plan/layout.ts'

afterEach(endAll)

const ORDER = { actor: 'operator', causes: [] }

/**
 * Starts a load balancer with the pools `shop` and `blog`. Each server responds with the name of its
 * pool.
 */
async function startWith(shopDomains: string[], more: object = {}) {
  const port = freshPort()
  const settingsWith = (domains: string[], timeout = '30s') =>
    settingsOf({
      frontends: {
        www: { bind: `${SITE_IP}:${port}`, routes: [{ host: 'a.test', path: '/blog', pool: 'blog' }] },
      },
      pools: {
        shop: { domains, timeouts: { server: timeout } },
        blog: { domains: ['http://*.test', 'http://blog.test'] },
      },
      ...more,
    })
  const made = await rig({ ...settingsWith(shopDomains), reloadSpacingMs: 1 })
  const balancer = await made.start()
  const servers = ['shop', 'blog'].map(async pool => {
    const { server, http } = await web('127.0.21.2', freshPort(), (_, response) => response.end(pool))
    http.on('upgrade', (_, socket) => {
      socket.write('HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\n')
      socket.on('error', () => undefined).pipe(socket)
    })
    return { ...server, pool }
  })
  balancer.setServers(await Promise.all(servers))
  const ask = (host: string, path = '/', ...options: string[]) =>
    curl('-H', `Host: ${host}`, ...options, `http://${SITE_IP}:${port}${path}`)
  await until(async () => (await ask('a.test')) + (await ask('blog.test')) === 'shopblog')
  const configWith = (...given: Parameters<typeof settingsWith>) => ({
    ...made.config,
    ...settingsWith(...given),
  })
  const openTunnel = async () => {
    const socket = connect(port, SITE_IP).on('error', () => undefined)
    endings.push(async () => socket.destroy())
    socket.write('GET / HTTP/1.1\r\nHost: blog.test\r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\n')
    await once(socket, 'data')
    return socket
  }
  return { ...made, balancer, ask, configWith, openTunnel }
}

test('domains are added and removed without a reload, a plan does not change them, and they survive a reload', async () => {
  const { balancer, ask, configWith } = await startWith(['http://a.test', 'http://b.test'])
  const next = configWith(['http://a.test', 'http://c.test'])
  const owners = () =>
    Promise.all([
      ask('b.test'),
      ask('C.test:80'),
      ask('c.test', '/', '--data', 'x'),
      ask('a.test', '/blog'),
    ])
  expect((await balancer.plan(next)).method).toBe('runtime')
  expect(await owners()).toEqual(['shop', 'blog', 'blog', 'blog'])
  expect((await balancer.apply(next, ORDER))?.method).toBe('runtime')
  expect(await owners()).toEqual(['blog', 'shop', 'shop', 'blog'])
  await balancer.reload(ORDER)
  expect(await owners()).toEqual(['blog', 'shop', 'shop', 'blog'])
  expect(await ask('other.example', '/', ...STATUS)).toBe('503 ')
})

test('a series of reloads stops the old workers with the fewest connections, and never stops one because of its age', async () => {
  const { balancer, config, configWith, openTunnel } = await startWith(['http://a.test'], {
    old_workers: { max: 2 },
  })
  const first = await Promise.all([1, 2, 3].map(openTunnel))
  for (const timeout of ['31s', '32s', '33s', '34s']) {
    await balancer.apply(configWith(['http://a.test'], timeout), ORDER)
    await openTunnel()
  }
  await balancer.whenIdle()
  await until(() => balancer.status().haproxy.oldWorkers.length === 2)
  expect(balancer.status().haproxy.oldWorkers.map(({ sessions }) => sessions)).toContain(3)
  for (const socket of first) expect(String(await once(socket.end('x'), 'data'))).toBe('x')
  expect(readFileSync(config.configPath, 'utf8')).not.toContain('hard-stop-after')
})

test('workers that were just replaced do not cause a long-running old worker to be stopped', () => {
  const worker = (pid: number, ageS: number, sessions: number) => ({
    pid,
    ageMs: ageS * 1_000,
    sessions,
  })
  const recent = [worker(1, 10, 50), worker(2, 9_000, 60)]
  const settled = [worker(3, 20_000, 2), worker(4, 30_000, 1), worker(5, 40_000, 3)]
  expect(chooseSurplusWorkers([...recent, ...settled], 5_000, 2).map(({ pid }) => pid)).toEqual([4])
})

test('a change to one server re-renders and re-parses only its pool, and gives the same file as a full render', async () => {
  const { config } = await rig(settingsOf({ pools: { web: {}, other: {} } }))
  const render = await loadTemplate(config)
  const layout = new ServerLayout(config, render, 100_000)
  const before = layout.renderFile([])
  const fresh = new ServerLayout(config, render, 100_000)
  for (const each of [layout, fresh]) each.adoptSlot('web', 'slot21', undefined)
  const after = layout.renderFile([])
  const changed = after.structure.filter(section => !before.structure.includes(section))
  expect(changed.map(({ title }) => title)).toContain('backend web')
  expect(changed.map(({ title }) => title)).not.toContain('backend other')
  expect(after).toEqual(fresh.renderFile([]))
})
