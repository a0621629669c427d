/** Uses a real HAProxy to test a pool's protections and its maintenance page. */
// @module-tag system
import { readFileSync, writeFileSync } from 'node:fs'
import type { RequestListener } from 'node:http'
import { join } from 'node:path'
import { afterEach, expect, test } from 'vitest'
import { until } from '../../../test/harness/wait.ts'
import { settingsOf } from '../../../test/support/balancer-settings.ts'
import { endAll } from '../../../test/support/drivers/haproxy-rig.ts'
import {
  curl,
  serversWith,
  siteWith,
  STATUS,
  temporaryDirectory,
} from '../../../test/support/drivers/site.ts'
import { hideSecrets, withoutSecrets } from '../../base/tools/index.ts'
import { BUILT_IN_TEMPLATES } from './file/built-in-templates.ts'
import { exampleData } from './file/template.ts'
import { loadTemplate } from './load-template.ts'

afterEach(endAll)

type Given = Parameters<typeof settingsOf>[0]
type Pool = NonNullable<NonNullable<Given['pools']>[string]>

const header = (name: string) => [
  '--output',
  '/dev/null',
  '--write-out',
  `%{http_code} %header{${name}}`,
]
const from = (address: string) => ['--header', `X-Forwarded-For: ${address}`]
const PROXY = { trusted_proxies: '127.0.8.9' }
const BY_PROXY = ['--interface', PROXY.trusted_proxies]
const OTHER = ['--header', 'Host: other.test']
const OPERATOR = { actor: 'operator', causes: [] }

const echo: RequestListener = (request, response) => {
  const { authorization = 'nobody', 'x-forwarded-for': visitor } = request.headers
  request.resume().on('end', () => response.end(`${authorization} at ${String(visitor)}`))
}

/**
 * Starts a load balancer whose pool `web` has these settings. The domain `other.test` is routed to a
 * second pool without any protections.
 */
async function protectedSite(web: Pool, more: Given = {}, onRequest = echo) {
  const servers = await serversWith(1, onRequest)
  const both = servers.flatMap(server => [server, { ...server, pool: 'other' }])
  const pools = { web, other: { domains: 'http://other.test' } }
  return { ...(await siteWith(both, { ...more, pools })), servers }
}

test('basic auth admits only users with their own password, over HTTPS, and hides the password from the server', async () => {
  const site = await protectedSite({ basic_auth: { alice: 'correct: hörse', bob: 'staple' } })
  const as = (user: string, ...more: string[]) => curl(...STATUS, '--user', user, ...more, site.https)
  const wrong = [as('alice:staple'), as('alice:'), as('eve:staple'), as('bob:Staple', '--data', 'x')]
  expect(await Promise.all(wrong)).toEqual(['401 ', '401 ', '401 ', '401 '])
  expect(await curl(...header('www-authenticate'), site.https)).toMatch(/^401 Basic realm=/)
  const guesses = ['bob:x', 'bob:staple'].flatMap(user => ['-H', `Authorization: Basic ${btoa(user)}`])
  expect(await curl(...STATUS, ...guesses, site.https)).toBe('401 ')
  expect(await curl('--user', 'alice:correct: hörse', site.https)).toMatch(/^nobody at/)
  expect(await as('bob:staple', '--data', 'x')).toBe('200 ')
  const plain = ['--header', 'X-Forwarded-Proto: https', `${site.http}/a?b=1`]
  expect(await curl(...header('location'), ...plain)).toBe(`308 ${site.https}/a?b=1`)
  expect(await curl(...OTHER, '--user', 'a:b', site.http)).toMatch(/^Basic /)
})

test('no output reveals a password or its hash', async () => {
  const { config } = await protectedSite({ basic_auth: { alice: 'PLANTED' } })
  const file = readFileSync(config.configPath, 'utf8')
  const [hash = ''] = /\b[\da-f]{64}\b/.exec(file) ?? []
  expect(file).not.toContain('PLANTED')
  for (const shown of [hideSecrets(file), JSON.stringify(withoutSecrets(exampleData(config)))])
    expect(shown).not.toMatch(new RegExp(`PLANTED|${hash}`))
})

test("only clients on the allow list are admitted, and only a trusted proxy can supply the client's address", async () => {
  const site = await protectedSite({ ip_allow_list: ['127.0.8.2', '203.0.113.0/24'] }, PROXY)
  const status = (...args: string[]) => curl(...STATUS, ...args, site.http)
  expect(await status('--interface', '127.0.8.2')).toBe('200 ')
  expect(await status(...BY_PROXY, ...from('203.0.113.7'))).toBe('200 ')
  expect(await status(...from('203.0.113.7'), '--data', 'x')).toBe('403 ')
  expect(await status(...BY_PROXY, ...from('203.0.113.7, 198.51.100.1'))).toBe('403 ')
  expect(await status(...OTHER)).toBe('200 ')
})

test('each address or /64 network has its own rate limit, and requests with a wrong password count toward it', async () => {
  const web = { rate_limit: { average: 3, period: '1h' }, basic_auth: { a: 'b' } }
  const site = await protectedSite(web, PROXY)
  const get = (visitor: string, ...args: string[]) =>
    curl(...BY_PROXY, ...from(visitor), ...args, site.https)
  expect(await get('2001:db8::1', '--user', 'a:b')).toBe('nobody at 2001:db8::1')
  expect(await get('2001:db8::2', ...STATUS, '--user', 'a:x')).toBe('401 ')
  expect(await get('2001:db8::3', ...STATUS, '--data', 'x')).toBe('401 ')
  expect(await get('2001:db8::4', ...header('retry-after'), '--user', 'a:b')).toBe('429 3600')
  expect(await get('2001:db8:0:1::1', ...STATUS, '--user', 'a:b')).toBe('200 ')
  expect(await get('2001:db8::4', ...STATUS, ...OTHER)).toBe('200 ')
  const five = await curl(...STATUS, '--user', 'a:b', `${site.https}/[1-5]`)
  expect(five).toBe('200 200 200 429 429 ')
})

test.each(['--http1.1', '--http2'])(
  'with %s, no body above the limit reaches a server',
  async version => {
    const sizes: number[] = []
    const site = await protectedSite({ max_request_body: '100kB' }, {}, (request, response) => {
      const index = sizes.push(0) - 1
      request.on('data', ({ length }: Buffer) => (sizes[index] = (sizes[index] ?? 0) + length))
      request.on('end', () => response.end())
    })
    const path = join(temporaryDirectory(), 'body')
    // A client that is still sending may only see a connection reset, so read the status from the
    // access log.
    const send = async (bytes: number, ...args: string[]) => {
      const index = site.requests().length
      writeFileSync(path, Buffer.alloc(bytes))
      await curl(version, '--data-binary', `@${path}`, ...args, site.https)
      await until(() => site.requests().length > index)
      return site.requests()[index]?.status
    }
    const unsized = ['--header', 'Transfer-Encoding: chunked']
    expect([await send(102_400), await send(102_401)]).toEqual([200, 413])
    expect(await send(5_000, ...unsized)).toBe(200)
    expect(await send(200_000, ...unsized)).toBe(411)
    expect(await send(200_000, ...unsized, '--request', 'GET')).toBe(411)
    expect(await send(200_000, ...unsized, '--header', `X-Real-IP: ${'x'.repeat(14_000)}`)).toBe(411)
    expect(await curl(...STATUS, version, '--request', 'DELETE', site.https)).toBe('200 ')
    expect(sizes).toEqual([102_400, 5_000, 0])
  },
)

test('a Content-Length that needs more than 32 bits is also checked against the limit', async () => {
  const site = await protectedSite({ max_request_body: '3g' }, {}, (_, response) => response.end())
  const statusOf = (length: bigint) =>
    curl(...STATUS, '-H', `Content-Length: ${length}`, '--data', 'x'.repeat(20_000), site.http)
  for (const length of [3n * 2n ** 30n + 1n, 2n ** 32n + 20_000n, 2n ** 63n + 20_000n, 2n ** 64n - 1n])
    expect(await statusOf(length), `${length}`).toBe('413 ')
  expect(await statusOf(2n ** 64n + 20_000n)).toBe('400 ')
  expect(await statusOf(3n * 2n ** 30n)).toBe('200 ')
})

test('pages are compressed but event streams are not, and HSTS is only sent over HTTPS', async () => {
  const text = 'hello '.repeat(1_000)
  const site = await protectedSite({ compress: true, hsts: '365d' }, {}, ({ url }, response) =>
    response.setHeader('content-type', url === '/events' ? 'text/event-stream' : 'text/html').end(text),
  )
  const encoding = (...args: string[]) => curl(...header('content-encoding'), '--compressed', ...args)
  expect(await encoding(site.https)).toBe('200 gzip')
  expect(await curl('--compressed', '--data', 'x', site.https)).toBe(text)
  expect([await encoding(`${site.https}/events`), await encoding(...OTHER, site.https)]).toEqual([
    '200 ',
    '200 ',
  ])
  const hsts = (...args: string[]) => curl(...header('strict-transport-security'), ...args)
  expect(await hsts(site.https)).toBe('200 max-age=31536000')
  expect([await hsts(site.http), await hsts(...OTHER, site.https)]).toEqual(['200 ', '200 '])
})

test('a domain in redirect_from redirects to the first domain in one step, and keeps the path and query', async () => {
  const secure = await protectedSite({
    domains: ['shop.test', 'b.test'],
    redirect_from: 'www.shop.test',
  })
  const location = (url: string, host: string) =>
    curl(...header('location'), '-H', `Host: ${host}`, `${url}/a?b=1`)
  for (const url of [secure.http, secure.https])
    expect(await location(url, 'WWW.shop.test')).toBe(`308 https://shop.test:${secure.tlsPort}/a?b=1`)
  expect(await location(secure.https, 'b.test')).toBe('200 ')
  expect(secure.config.frontends['www']?.tls?.hosts).toContain('www.shop.test')
  const plain = await protectedSite({
    domains: 'http://shop.test',
    redirect_from: 'http://www.shop.test',
  })
  expect(await location(plain.http, 'www.shop.test:81')).toBe('308 //shop.test:81/a?b=1')
})

test('maintenance mode starts and stops without a reload, and survives a reload', async () => {
  const sorry = join(temporaryDirectory(), 'sorry.html')
  writeFileSync(sorry, 'Sorry')
  const { balancer, http } = await protectedSite({ error_page: sorry })
  await balancer.setMaintenance(new Map([['web', 'Zurück; <b>\\ 100% <<']]), OPERATOR)
  expect(await curl(http)).toMatch(/<p>Zurück; &lt;b>\\ 100% &lt;&lt;$/)
  expect(await curl(...header('retry-after'), '--data', 'x', http)).toBe('503 60')
  expect(await curl(...STATUS, ...OTHER, http)).toBe('200 ')
  await balancer.setMaintenance(new Map(['web', 'other'].map(pool => [pool, undefined])), OPERATOR)
  expect(balancer.status().reloads).toBe(0)
  await balancer.reload(OPERATOR)
  expect(await curl(http)).toBe('Sorry')
  expect(await curl(...OTHER, http)).toMatch(/maintenance<\/h1><p>$/)
  await balancer.setMaintenance(new Map(), OPERATOR)
  expect(await curl(...STATUS, http)).toBe('200 ')
})

test("a deploy's own request bypasses all protections, and a client cannot impersonate such a request", async () => {
  const web = { domains: 'shop.test', basic_auth: { a: 'b' }, ip_allow_list: '192.0.2.1' }
  const { balancer, servers, https } = await protectedSite(web)
  await balancer.setMaintenance(new Map([['web', undefined]]), OPERATOR)
  const { ip = '', port = 0 } = servers[0] ?? {}
  const own = { pool: 'web', ip, port, host: 'shop.test', path: '/', isHttps: true }
  expect(await balancer.sendOwnRequest(own)).toMatchObject({ status: 200 })
  const posing = ['-A', 'muster-deploy', '-H', `X-Muster-Server: web,${ip},${port}`]
  expect(await curl(...STATUS, ...posing, `${https}/.well-known/acme-challenge/x`)).toBe('403 ')
})

test('a template that would ignore a protection is refused', async () => {
  const { config } = await protectedSite({ ip_allow_list: '192.0.2.1' })
  const load = (source: string) => loadTemplate({ ...config, template: { path: 'own.hbs', source } })
  await load(BUILT_IN_TEMPLATES.slots)
  const lacking = BUILT_IN_TEMPLATES.slots.replace('#each protectionLines', '#each extra')
  await expect(load(lacking)).rejects.toThrow('ip_allow_list of pool web would have no effect')
})

test.each<[Pool, string]>([
  [{ domains: 'http://a.test', basic_auth: { a: 'b' } }, 'needs HTTPS'],
  [{ domains: '*', basic_auth: { a: 'b' } }, 'needs HTTPS'],
  [{ domains: '*', redirect_from: 'a.test' }, 'the domain to redirect to'],
  [{ domains: 'a.test', redirect_from: 'http://a.test' }, 'is also in'],
  [{ mode: 'tcp', ip_allow_list: '10.0.0.1' }, 'cannot be used in TCP mode'],
  [{ ip_allow_list: [] }, 'must have 1 to'],
])('the pool %j is refused', (web, message) => {
  expect(() => settingsOf({ pools: { web } })).toThrow(message)
})
