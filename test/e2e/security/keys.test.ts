/**
 * Tests who may read and act through the dashboard and the API over the network. The tests share one
 * cluster, and must run in this order.
 */
import { once } from 'node:events'
import { readFileSync, statSync, writeFileSync } from 'node:fs'
import { connect, createServer } from 'node:net'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { keyFor, open, send } from '../../harness/keys.ts'
import { LONG_TIMEOUT_CHECK, Tier, type TierAgent, untilReady } from '../../harness/tier.ts'
import { eventually } from '../../harness/wait.ts'
import { apiRequest, type HistoryPage } from '../../../src/cluster/api/index.ts'

const HOST = 'ops.example.test'
const READING = [
  '/v1/report',
  '/v1/status',
  '/v1/why',
  '/v1/history',
  '/v1/logs',
  '/v1/stream',
  '/metrics',
]

let tier: Tier
let lb: TierAgent
let web: TierAgent
/** The URLs of the dashboard, of the load balancer's `api.listen`, and of the server's `api.listen`. */
let page = ''
let api = ''
let otherHost = ''

beforeAll(async () => {
  tier = await Tier.open()
  const ip = tier.ip(1)
  const pem = join(tier.directory, 'site.pem')
  ;[page, api, otherHost] = [`http://${ip}:7375`, `http://${ip}:7374`, `http://${tier.ip(2)}:7374`]
  const newKey = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes', '-keyout', pem]
  await tier.exec('openssl', 'req', '-x509', ...newKey, '-out', pem, '-subj', `/CN=${HOST}`)
  const cluster = { encrypt: Buffer.alloc(32, 7).toString('base64') }
  const tls = { bind: `${ip}:8443`, certificates: [pem] }
  const frontends = { http: { bind: `${ip}:8080`, pool: 'web', tls } }
  const more = { dashboard: { listen: `${ip}:7375`, host: HOST }, api: { listen: ip } }
  lb = tier.balancer(cluster, more, LONG_TIMEOUT_CHECK, { frontends })
  web = tier.backend('web-1', 2, { cluster, api: { listen: tier.ip(2) } })
  await untilReady(lb, ['web-1'])
})
afterAll(() => tier[Symbol.asyncDispose]())

async function statusOf(...request: Parameters<typeof open>): Promise<number | undefined> {
  return (await open(...request)).destroy().statusCode
}

async function commandsIn(agent: TierAgent): Promise<string[]> {
  const history = (await apiRequest(agent.socket, 'GET /v1/history', {
    kind: ['command'],
  })) as HistoryPage
  return history.records
    .filter(record => record.kind === 'command')
    .map(({ actor, command, outcome }) => `${actor} | ${command} | ${outcome}`)
}

function curlOptions(): string[] {
  return ['curl', '-sSk', '--noproxy', '*', '--connect-to', `::${tier.ip(1)}:`]
}

function curl(url: string, ...flags: string[]): Promise<string> {
  return tier.exec(...curlOptions(), ...flags, url)
}

test("a local user without a key can neither read nor change anything, on the dashboard's address or the API's", async () => {
  for (const origin of [page, api]) {
    for (const path of READING) expect(await statusOf(origin + path), path).toBe(401)
    expect(await statusOf(`${origin}/v1/status`, { key: '0'.repeat(32) })).toBe(401)
    for (const path of ['/v1/drain?server=web-1', '/v1/keys?role=operator&user=x', '/v1/login'])
      expect(await statusOf(origin + path, { method: 'POST' }), path).toBe(401)
  }
})

test('the dashboard loads without a key, in an encoding that the browser accepts, with a content security policy and an ETag', async () => {
  const { status, headers, body } = await send(page, { headers: { 'sec-fetch-site': 'cross-site' } })
  expect({ status, body }).toEqual({ status: 200, body: expect.stringContaining('<script') as unknown })
  expect(headers['content-security-policy']).toMatch(/^default-src 'none'; script-src 'sha256-/)
  expect(await statusOf(page, { headers: { 'if-none-match': String(headers['etag']) } })).toBe(304)
  for (const [accepted, sent] of Object.entries({ 'gzip, deflate': 'gzip', 'gzip, br': 'br' })) {
    const response = await send(page, { headers: { 'accept-encoding': accepted } })
    expect(response.headers['content-encoding']).toBe(sent)
  }
})

test('a login link works only once, its code is not an API key, and the resulting key names the user who ran sudo', async () => {
  const command = ['env', 'SUDO_USER=anna', process.execPath, tier.program, 'dashboard']
  const output = await tier.exec(...command, '--socket', lb.socket)
  expect(output).toContain(`ssh -N -L 7375:${tier.ip(1)}:7375 anna@${tier.ip(1)}`)
  const key = /^https:\/\/ops.example.test:8443\/#code=(\w+)$/m.exec(output)?.[1] ?? ''
  expect(await statusOf(`${page}/v1/status`, { key })).toBe(401)
  const logins = await Promise.all(
    [1, 2, 3].map(() => send(`${page}/v1/login`, { method: 'POST', key })),
  )
  const [good, ...others] = logins.filter(({ status }) => status !== 401)
  expect(others).toEqual([])
  const login = JSON.parse(good?.body ?? '') as { key: string; untilMs: number }
  expect(login).toMatchObject({ user: 'anna', role: 'operator' })
  expect((login.untilMs - Date.now()) / 3_600_000).toBeCloseTo(8, 1)
  expect(await statusOf(`${page}/v1/status`, { key: login.key })).toBe(200)
  expect(await statusOf(`${page}/v1/login`, { method: 'POST', key: login.key })).toBe(401)
})

test('cross-site requests and DNS rebinding are refused, even with a valid key', async () => {
  const key = await keyFor(lb, page)
  const ask = (headers: Record<string, string>) => statusOf(`${page}/v1/status`, { key, headers })
  expect(await ask({ 'sec-fetch-site': 'same-origin', host: 'localhost:9000' })).toBe(200)
  expect(await ask({ 'sec-fetch-site': 'cross-site' })).toBe(403)
  expect(await ask({ 'sec-fetch-site': 'same-site' })).toBe(403)
  expect(await ask({ origin: `http://${tier.ip(1)}:8080` })).toBe(403)
  expect(await ask({ host: 'rebound.example.org' })).toBe(403)
  const headers = { origin: 'http://example.org', 'access-control-request-method': 'POST' }
  const preflight = await send(`${page}/v1/drain`, { method: 'OPTIONS', headers })
  expect(preflight.status).toBe(403)
  expect(Object.keys(preflight.headers).join()).not.toContain('access-control')
})

test('a key from another host is refused, and a host without the dashboard says which hosts have it', async () => {
  const key = await keyFor(web, otherHost)
  expect(await statusOf(`${otherHost}/v1/status`, { key })).toBe(200)
  expect(await statusOf(`${page}/v1/status`, { key })).toBe(401)
  const { problems } = await apiRequest(web.socket, 'POST /v1/keys', { role: 'viewer', user: 'anna' })
  expect(problems).toEqual([expect.stringContaining('Run `muster dashboard` on: lb')])
})

test('each role is limited to its own endpoints, and no key gives access to configuration, certificates or keys', async () => {
  const operator = await keyFor(lb, page)
  const viewer = await keyFor(lb, page, 'viewer')
  const metrics = /credentials: "(\w+)"/.exec(await tier.ask(lb, 'dashboard', '--metrics'))?.[1] ?? ''
  for (const path of ['/v1/report', '/v1/why', '/v1/logs?service=web&node=web-1']) {
    expect(await statusOf(page + path, { key: viewer }), path).toBe(200)
    expect(await statusOf(page + path, { key: metrics }), path).toBe(403)
  }
  expect(await statusOf(`${page}/v1/stream`, { key: metrics })).toBe(403)
  const scraped = await send(`${api}/metrics`, { key: metrics, headers: { host: 'lb.example.org' } })
  expect(scraped.body).toMatch(/^muster_status \d$/m)
  for (const name of ['certificates', 'certificates?node=web-1', 'facts'])
    expect(await statusOf(`${api}/internal/${name}`, { key: operator }), name).toBe(403)
  for (const name of ['plan', 'keys', 'report/../keys'])
    expect(await statusOf(`${api}/v1/${name}`, { key: operator }), name).toBe(403)
  for (const name of ['apply', 'handover', 'reject', 'keys?role=metrics&user=x'])
    expect(await statusOf(`${api}/v1/${name}`, { method: 'POST', key: operator }), name).toBe(403)
})

test("each action is in the history once under the name of the key's user, even if it was refused", async () => {
  const key = await keyFor(lb, page)
  const viewer = await keyFor(lb, page, 'viewer', 'wall')
  const act = (method: string, path: string) => statusOf(`${page}/v1/${path}&user=eve`, { method, key })
  expect(await statusOf(`${page}/v1/drain?server=web-1`, { method: 'POST', key: viewer })).toBe(403)
  expect(await act('POST', 'drain?server=web-1')).toBe(409) // refused because this is the pool's last server
  expect(await act('POST', 'drain?server=web-1&force=1&reason=disk')).toBe(200)
  expect((await apiRequest(lb.socket, 'GET /v1/drains')).drains[0]?.by).toBe('anna@lb, dashboard')
  expect(await act('DELETE', 'drain?server=web-1')).toBe(200)
  expect(await act('POST', 'restart?service=none')).toBe(404)
  expect(await act('POST', 'restart?service=web&node=web-1')).toBe(200)
  expect((await commandsIn(lb)).filter(line => line.includes(', dashboard'))).toEqual([
    expect.stringMatching(/^wall@lb, dashboard \| drain web-1 \| refused: this key is read-only/),
    expect.stringMatching(/^anna@lb, dashboard \| drain web-1 \| .*pool web/),
    'anna@lb, dashboard | drain web-1 --force | done',
    'anna@lb, dashboard | drain --undo web-1 | done',
    expect.stringMatching(/^anna@lb, dashboard \| restart none \| refused: /),
    'anna@lb, dashboard | restart web --on web-1 | begun',
  ])
  expect(await commandsIn(web)).toContainEqual(
    expect.stringMatching(/^anna@lb, dashboard from [\d.]+ \| restart web \| begun$/),
  )
})

test('HAProxy serves dashboard.host over HTTPS only, and other domains still reach the site', async () => {
  const withKey = ['-H', `authorization: Bearer ${await keyFor(lb, page)}`]
  const secure = `https://${HOST}:8443`
  expect(await curl(`${secure}/v1/version`)).toContain('the key is missing')
  for (const version of ['--http1.1', '--http2'])
    expect(await curl(`${secure}/v1/version`, version, ...withKey)).toContain('"version"')
  const plain = await curl(`http://${HOST}:8080/v1/version`, '-i', ...withKey)
  expect(plain).toMatch(new RegExp(`^HTTP/1.1 302.*location: ${secure}/`, 's'))
  expect(await curl('https://shop.example.test:8443/', '-i')).toContain('x-backend-name: web-1')
})

test("hundreds of idle connections without a key don't lock out a user who has a key", async () => {
  const key = await keyFor(lb, page)
  const idle = []
  for (let i = 0; i < 600; i++) {
    const socket = connect(7375, tier.ip(1)).on('error', () => undefined)
    idle.push(socket)
    await once(socket, 'connect')
  }
  expect(await statusOf(`${page}/v1/version`, { key })).toBe(200)
  for (const socket of idle) socket.destroy()
})

test('revoking a key closes its event stream, and other keys keep working', async () => {
  const key = await keyFor(lb, page, 'viewer', 'bob')
  const other = await keyFor(lb, page)
  const stream = await open(`${page}/v1/stream`, { key })
  expect(String(await once(stream, 'data'))).toMatch(/^event: report\ndata: \{/)
  const ended = text(stream).catch(() => 'cut off')
  await tier.ask(lb, 'dashboard', '--revoke', 'bob')
  expect(await ended).toBe('cut off')
  expect(await statusOf(`${page}/v1/status`, { key })).toBe(401)
  expect(await statusOf(`${page}/v1/status`, { key: other })).toBe(200)
})

test("keys survive an agent restart but still expire, and the next agent starts even if the dashboard's port is taken", async () => {
  const key = await keyFor(lb, page)
  const old = await keyFor(lb, page, 'operator', 'yesterday')
  const events = text(await open(`${page}/v1/stream`, { key }))
  await apiRequest(lb.socket, 'POST /v1/handover')
  expect(await events).toMatch(/event: bye\ndata: \{"why":"handover"\}\n\n$/)
  await lb.process.exited

  const path = join(lb.directory, 's/dashboard-keys.json')
  const file = readFileSync(path, 'utf8')
  expect(statSync(path).mode & 0o777).toBe(0o600)
  expect(file).not.toContain(key)
  writeFileSync(path, file.replace(/("yesterday","untilMs":)\d+/, `$1${Date.now()}`))
  const stranger = createServer().listen(7375, tier.ip(1))
  lb = tier.startAgain('lb', 1)
  await eventually(
    () => lb.status(),
    () => true,
  )
  expect(await statusOf(`${api}/v1/status`, { key })).toBe(200)
  expect(await statusOf(`${api}/v1/status`, { key: old })).toBe(401)
  const counts = (await commandsIn(lb)).filter(line => line.includes('without a valid key'))
  expect(counts[0]).toMatch(
    /^unknown \| requests without a valid key, or without permission \| \d+ refused$/,
  )

  const newLink = () => apiRequest(lb.socket, 'POST /v1/keys', { role: 'operator', user: 'anna' })
  const problems = [expect.stringMatching(/cannot listen on .*:7375: .* uses it/) as unknown]
  expect(await newLink()).toMatchObject({ address: { port: 7374 }, problems })
  await once(stranger.close(), 'close')
  expect(await newLink()).toMatchObject({ address: { port: 7375 }, problems: [] })
})

test("a dashboard that is open through HAProxy is told when the agent stops, and doesn't delay the stop", async () => {
  const withKey = ['-H', `authorization: Bearer ${await keyFor(lb, page)}`]
  const stream = tier.run('page', [
    ...curlOptions(),
    '-N',
    ...withKey,
    `https://${HOST}:8443/v1/stream`,
  ])
  await stream.untilOutput('event: report')
  await tier.signal('lb', 'TERM')
  expect(await stream.exited).toBe(0) // HAProxy didn't cut off the stream
  expect(stream.output).toContain('event: bye\ndata: {"why":"stop"}')
})
