import { once } from 'node:events'
import { createServer, type OutgoingHttpHeaders } from 'node:http'
import { type AddressInfo, createServer as createTcpServer, type Server } from 'node:net'
import { expect, test } from 'vitest'
import { SITE_ALERTS } from '../sentences.ts'
import { probeSite } from './probe-site.ts'

type Application = (path: string, cookie: string | undefined) => [number, OutgoingHttpHeaders?]

const APPLICATIONS: [string, 'good' | 'bad', Application][] = [
  ['an API whose / returns 404', 'good', () => [404]],
  ['an API whose / alone returns 400', 'good', path => [path === '/' ? 400 : 404]],
  ['a WebSocket server', 'good', () => [400, { 'sec-websocket-version': '13' }]],
  ['a redirect to another domain', 'good', () => [301, { location: 'https://example.com/' }]],
  [
    'a redirect that sets a cookie',
    'good',
    (_, cookie) => (cookie ? [200] : [302, { location: '/', 'set-cookie': 'a=1' }]),
  ],
  ['an application that rejects its own domain', 'bad', () => [400]],
  ['a redirect to localhost', 'bad', () => [302, { location: 'http://localhost:3000/' }]],
  ['a redirect to 0.0.0.0', 'bad', () => [307, { location: 'http://0.0.0.0:3000/' }]],
  ['a redirect loop (O36)', 'bad', () => [302, { location: '/' }]],
  [
    'a login page that fails (O36)',
    'bad',
    path => (path === '/' ? [302, { location: '/login' }] : [500]),
  ],
]

test.for(APPLICATIONS)('%s is %s', async ([, outcome, application]) => {
  const server = createServer(({ url = '', headers }, response) => {
    const [status, more] = application(url.split('?')[0] ?? '', headers.cookie)
    response.writeHead(status, more).end()
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  const probes = await probeSite(`http://127.0.0.1:${port}`).finally(() => server.close())
  expect(probes).toMatchObject([{ outcome }])
})

async function probeAt(scheme: string, server: Server) {
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const { port } = server.address() as AddressInfo
  const [probe] = await probeSite(`${scheme}://127.0.0.1:${port}`).finally(() => server.close())
  const { next } = SITE_ALERTS['site-down']
  return { ...probe, advice: (next as (alert: unknown) => string)(probe) }
}

test('a failed TLS handshake is blamed on the certificate, not on the application (O59)', async () => {
  const server = createTcpServer(socket =>
    socket
      .on('error', () => undefined)
      .resume()
      .end('not TLS'),
  )
  expect((await probeAt('https', server)).advice).toContain('Check the certificate at that address')
})

test("a CDN's own error page suggests the firewall, and its cached page is recognized (O60, O62)", async () => {
  const respond = (status: number) =>
    createServer((_, response) => response.writeHead(status, { age: '30' }).end())
  expect((await probeAt('http', respond(522))).advice).toContain('firewalls let the CDN connect')
  expect(await probeAt('http', respond(200))).toMatchObject({ outcome: 'good', isCached: true })
})
