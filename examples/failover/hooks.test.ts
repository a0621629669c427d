/**
 * Tests the example failover hooks. The RFC 2136 hook runs against BIND, and the others run against
 * fake servers that follow the providers' API references.
 */
import { once } from 'node:events'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { expect, onTestFinished, test } from 'vitest'
import { Bind } from '../../test/harness/bind.ts'
import { callHook } from '../../src/balancer/vip/index.ts'
import { systemClock } from '../../src/base/tools/index.ts'

const OWN = '203.0.113.11'

function hookOf(file: string, env: Record<string, string>, domains: string[], ip = 'DNS') {
  const command = join(import.meta.dirname, file)
  return (action: 'activate' | 'deactivate' | 'check', more: Record<string, string> = {}) =>
    callHook(
      action,
      { command, env: { ...env, ...more }, ip, node: 'lb-2', publicIps: [OWN], domains },
      systemClock,
      new AbortController().signal,
    )
}

/**
 * Starts a fake provider API. The token `write` may use any method, and the token `read` may only use
 * GET.
 * @returns the API's URL, and the list of requests that it has received so far
 */
async function standIn(refusal: object, answer: (request: string, body: never) => unknown) {
  const requests: string[] = []
  const respond = async (request: IncomingMessage, response: ServerResponse) => {
    const { method, url = '', headers } = request
    const tokens = method === 'GET' ? ['Bearer read', 'Bearer write'] : ['Bearer write']
    const isAllowed = url === '/instance-id' || tokens.includes(headers.authorization ?? '')
    requests.push(`${method} ${url}`)
    const body = JSON.parse((await text(request)) || '{}') as never
    response.writeHead(isAllowed ? 200 : 403)
    response.end(JSON.stringify(isAllowed ? answer(`${method} ${url}`, body) : refusal))
  }
  const server = createServer((request, response) => void respond(request, response))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => void server.close())
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, requests }
}

test('the RFC 2136 hook checks its key without changing the zone, and moves the domains when it is activated', {
  tags: 'system',
}, async () => {
  const records = [
    'shop A 203.0.113.10',
    'shop A 203.0.113.9',
    'www CNAME shop',
    'six AAAA 2001:db8::1',
  ]
  await using bind = await Bind.start('127.0.0.1', 25_353, records)
  const env = { DNS_SERVER: '127.0.0.1', DNS_PORT: '25353', DNS_KEY: bind.key }
  const names = ['*.shop', 'new', 'shop', 'www'].map(name => `${name}.example.org`)
  const hook = hookOf('rfc2136.sh', env, names)
  const serial = async () => (await bind.resolver.resolveSoa('example.org')).serial

  expect(await hook('check', { DNS_KEY: 'hmac-sha256:muster d3Jvbmc=' })).toContain('refused to change')
  expect(await hookOf('rfc2136.sh', env, ['six.example.org'])('check')).toContain(
    'no address of that type',
  )
  expect(await hookOf('rfc2136.sh', env, ['www.example.org'])('check')).toContain('would not move')
  expect([await hook('check'), await hook('deactivate'), await serial()]).toEqual([
    undefined,
    undefined,
    1,
  ])

  expect(await hook('activate')).toBeUndefined()
  for (const name of ['a.shop', 'new', 'shop', 'www'])
    expect(await bind.resolver.resolve4(`${name}.example.org`)).toEqual([OWN])
  const before = await serial()
  expect([await hook('activate'), await serial()]).toEqual([undefined, before])
})

test("the Cloudflare hook moves 100 domains in three requests, and keeps each record's proxy setting", {
  tags: 'system',
}, async () => {
  interface Row {
    id: string
    name?: string
    type?: string
    content?: string
    ttl?: number
    proxied?: boolean
  }
  const names = Array.from({ length: 97 }, (_, index) => `shop${index}.example.org`)
  let records: Row[] = [
    ...names.map((name, index) => ({
      name,
      type: 'A',
      content: '203.0.113.10',
      ttl: 1,
      proxied: index === 0,
    })),
    { name: 'shop1.example.org', type: 'A', content: '203.0.113.9' },
    { name: 'www.example.org', type: 'CNAME', content: 'example.org' },
    { name: 'mail.example.org', type: 'A', content: '203.0.113.25' },
  ].map((record, index) => ({ ...record, id: `r${index}` }))
  const refusal = { success: false, errors: [{ code: 10_000, message: 'Authentication error' }] }
  const api = await standIn(refusal, (request, batch: Partial<Record<string, Row[]>>) => {
    if (request.startsWith('GET /zones?'))
      return {
        success: true,
        result: [{ id: 'z', name: 'example.org' }],
        result_info: { total_pages: 1 },
      }
    const { deletes = [], patches = [], posts = [] } = batch
    records = [...records, ...posts]
      .filter(({ id }) => !deletes.some(row => row.id === id))
      .map(record => ({ ...record, ...patches.find(row => row.id === record.id) }))
    return { success: request.includes('/zones/z/dns_records'), result: records }
  })
  const env = { CLOUDFLARE_API: api.url, CLOUDFLARE_TOKEN: 'write', SKIP_DOMAINS: 'notexample.org' }
  const hook = hookOf('cloudflare.sh', env, [
    ...names,
    'example.org',
    'www.example.org',
    'notexample.org',
  ])
  const before = records

  for (const token of ['wrong', 'read'])
    expect(await hook('check', { CLOUDFLARE_TOKEN: token })).toContain('Authentication error')
  expect(await hook('check', { SKIP_DOMAINS: '' })).toContain('no zone for notexample.org')
  expect(await hookOf('cloudflare.sh', env, ['www.example.org'])('check')).toContain('would not move')
  expect([await hook('check'), await hook('deactivate'), records]).toEqual([
    undefined,
    undefined,
    before,
  ])

  api.requests.length = 0
  expect([await hook('activate'), api.requests.length]).toEqual([undefined, 3])
  expect(records.filter(({ content }) => content !== OWN).map(({ name }) => name)).toEqual([
    'www.example.org',
    'mail.example.org',
  ])
  expect(records).toHaveLength(100)
  expect(records.slice(0, 2)).toMatchObject([
    { proxied: true, ttl: 1 },
    { proxied: false, ttl: 60 },
  ])
  expect([await hook('activate'), api.requests.length]).toEqual([undefined, 5])
})

test('the Hetzner hook assigns the Floating IP only once, and waits for the action to finish', {
  tags: 'system',
}, async () => {
  const address = { id: 7, ip: '203.0.113.50', server: 1 }
  const refusal = { error: { code: 'token_readonly', message: 'the token is read-only' } }
  const api = await standIn(refusal, (request, body: { server: number }) => {
    if (request === 'GET /instance-id') return 2
    if (request.startsWith('GET /floating_ips?'))
      return { floating_ips: [{ id: 6, ip: '2001:db8::/64', server: 1 }, address] }
    if (request === 'PUT /floating_ips/7') return { floating_ip: address }
    if (request === 'GET /actions/9') return { action: { id: 9, status: 'success', error: null } }
    if (request !== 'POST /floating_ips/7/actions/assign') return { error: { code: 'not_found' } }
    address.server = body.server
    return { action: { id: 9, status: 'running', error: null } }
  })
  const env = { HCLOUD_ENDPOINT: api.url, HCLOUD_METADATA: api.url, HCLOUD_TOKEN: 'write' }
  const hook = hookOf('hetzner.sh', env, [], address.ip)

  expect(await hook('check', { HCLOUD_TOKEN: 'read' })).toContain('token_readonly')
  expect(await hookOf('hetzner.sh', env, [], '203.0.113.51')('check')).toContain('no Floating IP')
  expect([await hook('check'), await hook('deactivate'), address.server]).toEqual([
    undefined,
    undefined,
    1,
  ])

  expect([await hook('activate'), await hook('activate'), address.server]).toEqual([
    undefined,
    undefined,
    2,
  ])
  expect(api.requests.filter(request => request.includes('actions'))).toEqual([
    'POST /floating_ips/7/actions/assign',
    'GET /actions/9',
  ])
})
