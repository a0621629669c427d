/** Tests the HTTP client against servers that misbehave. */
import { once } from 'node:events'
import { createServer, type RequestListener } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, onTestFinished, test } from 'vitest'
import * as z from 'zod'
import { systemClock } from '../../tools/index.ts'
import { readToken, parseRemoteAddress } from './connection.ts'
import { HttpClient } from './http-client.ts'

const Names = z.array(z.string())
const { signal } = new AbortController()

async function serve(listener: RequestListener): Promise<string> {
  const server = createServer(listener).listen(0, '127.0.0.1')
  onTestFinished(() => {
    server.closeAllConnections()
    server.close()
  })
  await once(server, 'listening')
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

function clientOf(...addresses: string[]): HttpClient {
  const endpoints = addresses.map(address => parseRemoteAddress(address, 80, false))
  return new HttpClient(systemClock, () => Promise.resolve({ endpoints, tls: {}, headers: {} }))
}

const endless: RequestListener = (_, response) => {
  const chunk = Buffer.alloc(2 ** 20, 'x')
  const write = () => void response.write(chunk)
  response.on('drain', write)
  write()
}

test.each<[string, RequestListener, RegExp]>([
  [
    'an HTML page',
    (_, response) => response.end('<html>\n\x1b[31m'),
    /response that is not JSON: "<html>/,
  ],
  [
    'JSON in an unexpected format',
    (_, response) => response.end('[1]'),
    /returned JSON in an unexpected format, at "0"$/,
  ],
  [
    'a million items',
    (_, response) => response.end(`[${'0,'.repeat(1e6)}0]`),
    /more than 50000 items$/,
  ],
  [
    'a long list inside an item',
    (_, response) => response.end(JSON.stringify([{ Checks: Array(60_000).fill(0) }])),
    /more than 50000 items$/,
  ],
  [
    'many short lists',
    (_, response) => response.end(JSON.stringify(Array(1_000).fill(Array(1_000).fill(0)))),
    /more than 250000 items$/,
  ],
  [
    'a flood of objects, which is rejected before parsing,',
    (_, response) => response.end(`[${'{},'.repeat(2e6)}`),
    /more than 1000000 items$/,
  ],
  [
    'a protocol upgrade',
    (_, response) => response.writeHead(101, { connection: 'upgrade', upgrade: 'x' }).end(),
    /closed the connection$/,
  ],
  ['an endless response', endless, /returned more than 32 MiB$/],
  [
    'a response that is not HTTP',
    request => void request.socket.end('\x15\x03\x01'),
    /did not send an HTTP response/,
  ],
  [
    'a truncated response',
    (request, response) => response.write('["a",', () => request.socket.destroy()),
    /closed the connection$/,
  ],
  [
    'status 500',
    (_, response) => response.writeHead(500).end('No cluster leader\n'),
    /answered 500: "No cluster leader"$/,
  ],
])(
  '%s produces a one-sentence error, and the next request goes to the next address',
  async (_, listener, problem) => {
    const client = clientOf(await serve(listener), await serve((_, response) => response.end('["a"]')))
    await expect(client.requestJson({ path: '/', signal }, Names)).rejects.toThrow(problem)
    expect((await client.requestJson({ path: '/', signal }, Names)).value).toEqual(['a'])
  },
)

test('a server that stays silent on an open connection times out, even in the middle of a stream', async () => {
  const silent = clientOf(await serve(() => undefined))
  await expect(silent.requestJson({ path: '/', signal, timeoutMs: 50 }, Names)).rejects.toThrow(
    /did not answer within/,
  )
  const stream = clientOf(await serve((_, response) => response.write('["a"]\n["b')))
  const read = async () => {
    for await (const _ of stream.watch({ path: '/', signal, timeoutMs: 200 }, Names));
  }
  await expect(read()).rejects.toThrow(/did not answer within/)
})

test('an endless line in a stream is rejected at the size limit', async () => {
  const lines = clientOf(await serve(endless)).watch({ path: '/', signal, timeoutMs: 120_000 }, Names)
  await expect(lines.next()).rejects.toThrow(/returned more than 32 MiB$/)
})

test('an address that refuses connections is skipped at once, and a redirect is not followed', async () => {
  const address = await serve((_, response) => response.writeHead(307, { location: '/a' }).end())
  await expect(
    clientOf('127.0.0.1:1', address).requestJson({ path: '/', signal }, Names),
  ).rejects.toThrow(`${address} answered 307`)
})

test("errors about an invalid address or token don't reveal secrets", async () => {
  expect(() => parseRemoteAddress('https://me:s3cret@example.org', 80, false)).toThrow(
    /^"https:..\*\*\*@example.org" is not an address/,
  )
  await expect(readToken(undefined, 's3cret\nx: y')).rejects.toThrow(
    /^the token is not one line of ASCII$/,
  )
})

test('tokens and passwords that an error response echoes are masked in the error message', async () => {
  const address = await serve(({ headers }, response) =>
    response.writeHead(401).end(`${headers.authorization} ${String(headers['x-key'])} pass:word`),
  )
  const headers = { authorization: `Basic ${btoa('me:pass:word')}`, 'x-key': 'a-token' }
  const endpoints = [parseRemoteAddress(address, 80, false)]
  const client = new HttpClient(systemClock, () => Promise.resolve({ endpoints, tls: {}, headers }))
  await expect(client.requestJson({ path: '/', signal }, Names)).rejects.toThrow(
    '401: "Basic *** *** ***"',
  )
})

test('a login password that an error response echoes is masked in the error message', async () => {
  const address = await serve((_, response) => response.writeHead(400).end('wrong: pass-word'))
  const request = { path: '/', signal, password: 'pass-word' }
  await expect(clientOf(address).requestJson(request, Names)).rejects.toThrow('400: "wrong: ***"')
})

test('a token that a successful response echoes can be masked, and a request can set a lower size limit', async () => {
  const address = await serve(({ headers, url }, response) =>
    response.end(JSON.stringify([url === '/' ? headers.authorization : 'x'.repeat(2 ** 21)])),
  )
  const connection = {
    endpoints: [parseRemoteAddress(address, 80, false)],
    tls: {},
    headers: { authorization: 'Bearer s3cret-token' },
  }
  const client = new HttpClient(systemClock, () => Promise.resolve(connection))
  expect((await client.requestJson({ path: '/', signal, hidesSecrets: true }, Names)).value).toEqual([
    'Bearer ***',
  ])
  await expect(
    client.requestJson({ path: '/long', signal, responseBytesMax: 2 ** 20 }, Names),
  ).rejects.toThrow(/more than 1 MiB$/)
})

test('a secret is masked even inside JSON, and even if another header contains part of it', async () => {
  const address = await serve(({ url }, response) =>
    response.writeHead(Number(url?.slice(1))).end(JSON.stringify({ message: 'tenant-1:pass"word' })),
  )
  const headers = { 'x-scope-orgid': 'tenant-1', authorization: 'Bearer tenant-1:pass"word' }
  const endpoints = [parseRemoteAddress(address, 80, false)]
  const client = new HttpClient(systemClock, () => Promise.resolve({ endpoints, tls: {}, headers }))
  const ask = (path: string) => client.requestJson({ path, signal, hidesSecrets: true }, z.unknown())
  await expect(ask('/401')).rejects.toThrow('401: "***"')
  expect((await ask('/200')).value).toEqual({ message: '***' })
})
