/**
 * Sends traffic that has tripped up other proxies, over HTTPS and with default settings. Each test names
 * a public bug report about it. The server is a raw socket, so that it can misbehave as real ones do.
 */
import { execFile, execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { makeSitePem } from '../../harness/certificates.ts'
import { programPath } from '../../harness/programs.ts'
import { readyIn, Tier } from '../../harness/tier.ts'
import { until } from '../../harness/wait.ts'

/** docs/reference/support.md lists what HAProxy 2 gets wrong. */
const IS_HAPROXY_2 = execFileSync(programPath('haproxy'), ['-v']).includes('version 2.')
const OK = 'HTTP/1.1 200 OK\r\n'
const reply = (headers = '', body = 'fine') =>
  `${OK}${headers}Content-Length: ${body.length}\r\n\r\n${body}`
const CHUNKED = 'Transfer-Encoding: chunked\r\n'

/** How the server responds to each path, once it has the request's head. */
const ROUTES: Record<string, (socket: Socket) => void> = {
  '/refuse': socket =>
    socket.end('HTTP/1.1 413 Too Large\r\nContent-Length: 0\r\n\r\n', () => socket.destroy()),
  '/twice-chunked': socket => socket.write(`${OK}${CHUNKED}${CHUNKED}\r\n4\r\nfine\r\n0\r\n\r\n`),
  '/head': socket => socket.write(`${OK}${CHUNKED}\r\n`),
  '/events': socket => socket.write(`${OK}Content-Type: text/event-stream\r\n${CHUNKED}\r\n`),
  '/odd-header': socket => socket.write(reply('X-Frame-Options:: SAMEORIGIN\r\nX-Name: Zoë \r\n')),
  '/login': socket => socket.write(reply(`Set-Cookie: token=${'t'.repeat(4_000)}\r\n`.repeat(3))),
  '/until-close': socket => socket.end('HTTP/1.0 200 OK\r\n\r\nfine'),
  '/cut': socket => socket.end(`${OK}${CHUNKED}\r\n4\r\nfine\r\n`),
}

const heads: string[] = []
const server = createServer(socket => {
  let [received, bodyBytes] = ['', -1]
  socket.setEncoding('latin1').on('error', () => undefined)
  socket.on('data', text => {
    received += text
    const end = received.indexOf('\r\n\r\n')
    if (bodyBytes < 0 && end >= 0) {
      const head = Buffer.from(received.slice(0, end), 'latin1').toString()
      heads.push(head)
      received = received.slice(end + 4)
      const route = ROUTES[head.split(' ')[1] ?? '']
      if (route !== undefined) return route(socket)
      bodyBytes = Number(/^content-length: (\d+)/im.exec(head)?.[1] ?? 0)
      if (/^expect: 100-continue/im.test(head)) socket.write('HTTP/1.1 100 Continue\r\n\r\n')
    }
    if (bodyBytes < 0 || received.length < bodyBytes) return
    socket.write(reply('', `got ${bodyBytes}`))
    ;[received, bodyBytes] = ['', -1]
  })
})
let tier: Tier
let site: string
let upload: string

beforeAll(async () => {
  tier = await Tier.open()
  await once(server.listen(0, tier.ip(2)), 'listening')
  const [file = '', body = ''] = ['servers.json', 'upload'].map(name => join(tier.directory, name))
  writeFileSync(
    file,
    JSON.stringify([{ targets: [`${tier.ip(2)}:${(server.address() as AddressInfo).port}`] }]),
  )
  writeFileSync(body, Buffer.alloc(3_000_000))
  upload = `@${body}`
  site = `https://${tier.ip(1)}:8443`
  const tls = { bind: new URL(site).host, certificates: [await makeSitePem(tier, tier.ip(1))] }
  const settings = { frontends: { https: { tls, pool: 'web' } }, pools: { web: { from: { file } } } }
  const balancer = tier.balancer({}, {}, {}, settings)
  await until(async () => (await readyIn(balancer)).length === 1)
})
afterAll(async () => {
  await tier[Symbol.asyncDispose]()
  server.close()
})

describe.each(['--http2', '--http1.1'])('curl %s', protocol => {
  /** Returns the body followed by the status, and by `broken` if curl reports an error. */
  const curl = (path: string, ...more: string[]) =>
    new Promise<string>(resolve => {
      const args = ['-skg', '-m', '100', protocol, '-w', ' %{http_code}', ...more, site + path]
      execFile('curl', args, (failure, output) => resolve(failure ? `${output} broken` : output))
    })

  test.runIf(protocol === '--http2')('split cookies are joined (cloudflare/pingora#892)', async () => {
    await curl('/', '-H', 'cookie: a=1', '-H', 'cookie: b=2')
    expect(heads.at(-1)?.match(/^cookie: .*/gim)).toEqual(['cookie: a=1; b=2'])
  })

  test('an upload that waits for 100 Continue gets it (traefik/traefik#2899)', async () => {
    const waiting = ['-H', 'Expect: 100-continue', '--expect100-timeout', '200', '-X', 'PUT']
    expect(await curl('/', ...waiting, '--data-binary', 'small')).toBe('got 5 200')
    expect(await curl('/', ...waiting, '--data-binary', upload)).toBe('got 3000000 200')
  })

  test.skipIf(IS_HAPROXY_2)(
    'a server that refuses an upload and hangs up gets it once, and is heard (caddyserver/caddy#782)',
    async () => {
      const before = heads.length
      const statuses = new Set<string | undefined>()
      for (let count = 0; count < 20; count++)
        statuses.add((await curl('/refuse', '-H', 'Expect:', '--data-binary', upload)).split(' ')[1])
      expect([[...statuses], heads.length - before]).toEqual([['413'], 20])
    },
  )

  test('a response that says twice that it is chunked is refused (haproxy/haproxy#2677)', async () => {
    expect(await curl('/twice-chunked')).toMatch(/ 502$/)
  })

  test.runIf(protocol === '--http1.1')(
    'a POST may offer an upgrade to h2c (haproxy/haproxy#1381)',
    async () => {
      const offer = ['Connection: Upgrade, HTTP2-Settings', 'Upgrade: h2c', 'HTTP2-Settings: AAMAAABk']
      expect(await curl('/', ...offer.flatMap(line => ['-H', line]), '-d', 'a=1')).toBe('got 3 200')
    },
  )

  test('a chunked response to HEAD leaves the connection usable (haproxy/haproxy#2836)', async () => {
    expect((await curl('/head', '-I', `${site}/head`)).match(/HTTP\S+ 200/g)).toHaveLength(2)
  })

  test('the headers of an event stream arrive before its first event (caddyserver/caddy#4247)', async () => {
    const client = execFile('curl', ['-skv', protocol, `${site}/events`])
    using _stop = { [Symbol.dispose]: () => client.kill() }
    let output = ''
    client.stderr?.on('data', text => (output += text))
    await until(() => /^< HTTP/m.test(output))
    expect(output).toMatch(/^< HTTP\S+ 200/m)
  })

  test('the server gets the path and query as they were sent (haproxy/haproxy#1232)', async () => {
    const target = '/a%2Fb//c;d=1?q=[1]|{2}&r=%zz;s'
    expect(await curl('/', '--request-target', target)).toBe('got 0 200')
    expect(heads.at(-1)?.split('\r\n')[0]).toBe(`GET ${target} HTTP/1.1`)
  })

  test('sloppy response headers pass (haproxy/haproxy#2089)', async () => {
    expect(await curl('/odd-header')).toBe('fine 200')
  })

  test('the large cookies of a login pass in both directions (keycloak/keycloak#23824)', async () => {
    expect(await curl('/login')).toBe('fine 200')
    expect(await curl('/', '-H', `cookie: token=${'t'.repeat(12_000)}`)).toBe('got 0 200')
  })

  test('a response that ends with its connection is whole (haproxy/haproxy#798)', async () => {
    expect(await curl('/until-close')).toBe('fine 200')
  })

  test.skipIf(IS_HAPROXY_2 && protocol === '--http2')(
    'a chunked response that is cut off is not whole (haproxy/haproxy#798)',
    async () => {
      expect(await curl('/cut')).toMatch(/ (?:502|broken)$/)
    },
  )
})
