/**
 * Uses a real HAProxy to check that during a deploy, a page's scripts and fetches go to the server that
 * served the page.
 */
// @module-tag system
import type { RequestListener } from 'node:http'
import { afterEach, expect, test } from 'vitest'
import { endAll, freshPort, web } from '../../../test/support/drivers/haproxy-rig.ts'
import { siteWith } from '../../../test/support/drivers/site.ts'
import { eventually } from '../../../test/harness/wait.ts'
import type { WantedServer } from '../pool/index.ts'

afterEach(endAll)

const POOL = 'shop_web'
const PAGE = { accept: 'text/html,*/*' }

const respond: RequestListener = ({ socket, url }, response) => {
  const type = url === '/download' ? 'application/zip' : 'text/html'
  const headers = { 'content-type': type, 'cache-control': 's-maxage=60', server: socket.localAddress }
  response.writeHead(url === '/unchanged' ? 304 : 200, headers).end()
}

async function startServers() {
  const all = await Promise.all([2, 3, 4].map(n => web(`127.0.21.${n}`, freshPort(), respond)))
  return { all, servers: all.map(({ server }) => ({ ...server, pool: POOL })) }
}

async function shopWith(servers: readonly WantedServer[], settings: { sticky?: 'cookie' } = {}) {
  const { balancer, http } = await siteWith(servers, {
    frontends: { www: { pool: POOL } },
    pools: { [POOL]: { balance: 'roundrobin', ...settings } },
  })
  const ask = async (headers: Record<string, string>, method = 'GET', path = '/') => {
    const response = await fetch(http + path, { method, headers })
    await response.arrayBuffer()
    const cookie = response.headers.get('set-cookie')?.split(';')[0] ?? ''
    const server = response.headers.get('server') ?? `status ${response.status}`
    return { server, cookie, cache: response.headers.get('cache-control') }
  }
  const serversFor = async (...request: Parameters<typeof ask>) => {
    const seen = new Set<string>()
    for (let i = 0; i < 9; i++) seen.add((await ask(...request)).server)
    return [...seen].sort()
  }
  /**
   * Marks the pool as deploying. Each check calls this again, because HAProxy's entries for the deploy
   * expire, and these tests take no samples that would renew them.
   */
  const deploy = (wanted = servers) => {
    balancer.setServers(wanted, { deployingPools: new Set([POOL]) })
    return balancer.whenIdle()
  }
  return { balancer, ask, serversFor, deploy, ips: servers.map(({ ip }) => ip).sort() }
}

test('during a deploy, page loads are balanced, and all other requests go to the server that served the page', async () => {
  const { ask, serversFor, deploy, ips, balancer } = await shopWith((await startServers()).servers)
  const { reloads } = balancer.status()
  await deploy()
  const { server, cookie, cache } = await ask(PAGE)
  expect(cache).toBe('s-maxage=60, private')
  expect(await serversFor({ cookie, ...PAGE })).toEqual(ips)
  for (const [headers, method] of [
    [{}, 'GET'],
    [{}, 'POST'],
    [PAGE, 'POST'],
    [{ ...PAGE, 'sec-fetch-dest': 'iframe' }, 'GET'],
    [{ ...PAGE, 'sec-purpose': 'prefetch' }, 'GET'],
  ] as const) {
    await deploy()
    expect(await serversFor({ cookie, ...headers }, method)).toEqual([server])
  }
  expect((await ask(PAGE, 'GET', '/unchanged')).cookie).not.toBe('')
  for (const other of [await ask({}), await ask(PAGE, 'GET', '/download')])
    expect(other).toMatchObject({ cookie: '', cache: 's-maxage=60' })
  for (const forged of ['1', 'slot1', `slot1@${POOL}`])
    expect(await serversFor({ cookie: `muster_${POOL}=${forged}` })).toEqual(ips)
  expect(balancer.status().reloads).toBe(reloads)
})

test('before and after a deploy, no cookie is set or followed', { tags: 'slow' }, async () => {
  const { servers } = await startServers()
  const { ask, serversFor, deploy, ips, balancer } = await shopWith(servers)
  expect(await ask(PAGE)).toMatchObject({ cookie: '', cache: 's-maxage=60' })
  await deploy()
  const { cookie } = await ask(PAGE)
  balancer.setServers(servers)
  await eventually(
    async () => [(await ask(PAGE)).cookie, ...(await serversFor({ cookie }))],
    seen => seen.join() === ['', ...ips].join(),
  )
})

test("if a page's server drains or dies, its requests go to the other servers, and none is lost", async () => {
  const { all, servers } = await startServers()
  const { ask, serversFor, deploy, ips } = await shopWith(servers)
  await deploy()
  const { server, cookie } = await ask(PAGE)
  const others = ips.filter(ip => ip !== server)
  await deploy(servers.map(each => (each.ip === server ? { ...each, state: 'draining' } : each)))
  expect(await serversFor({ cookie })).toEqual(others)
  await deploy()
  expect(await serversFor({ cookie })).toEqual([server])
  const { http } = all[ips.indexOf(server)] ?? {}
  http?.close().closeAllConnections()
  for (const method of ['POST', 'GET']) expect(await serversFor({ cookie }, method)).toEqual(others)
})

test('a second load balancer follows the cookie, even though its servers are in different slots', async () => {
  const { servers } = await startServers()
  const first = await shopWith(servers)
  const second = await shopWith(servers.toReversed())
  for (const _ of servers) {
    await Promise.all([first.deploy(), second.deploy()])
    const { server, cookie } = await first.ask(PAGE)
    expect(await second.serversFor({ cookie })).toEqual([server])
  }
})

test('a sticky pool keeps using its own cookie during a deploy, even for page loads', async () => {
  const { ask, serversFor, deploy } = await shopWith((await startServers()).servers, {
    sticky: 'cookie',
  })
  await deploy()
  const { server, cookie } = await ask(PAGE)
  expect(cookie).toMatch(/^SRV=/)
  expect(await serversFor({ cookie, ...PAGE })).toEqual([server])
})
