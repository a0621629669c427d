import { createServer as createHttpServer } from 'node:http'
import { type AddressInfo, createServer, type Server } from 'node:net'
import { afterEach, expect, test } from 'vitest'
import { systemClock } from '../clock.ts'
import { probe } from './probe.ts'

const servers: Server[] = []
afterEach(() => Promise.all(servers.splice(0).map(server => new Promise(done => server.close(done)))))

function listen(server: Server): Promise<number> {
  servers.push(server)
  return new Promise(done =>
    server.listen(0, '127.0.0.1', () => done((server.address() as AddressInfo).port)),
  )
}

const options = { timeoutMs: 2_000, clock: systemClock }

test('a TCP probe succeeds if the port is open, and otherwise gives the reason', async () => {
  const port = await listen(createServer(socket => socket.end()))
  expect(await probe({ kind: 'tcp', ip: '127.0.0.1', port }, options)).toEqual({})
  const closed = await probe({ kind: 'tcp', ip: '127.0.0.1', port: 1 }, options)
  expect(closed).toMatchObject({
    failure: 'refused',
    problem: 'nothing is listening on 127.0.0.1:1 yet',
  })
})

test('an HTTP probe succeeds if the status is 200 to 399, as in HAProxy', async () => {
  const port = await listen(
    createHttpServer((asked, response) => response.writeHead(Number(asked.url?.slice(1))).end()),
  )
  const problemWith = async (status: number) =>
    (await probe({ kind: 'http', ip: '127.0.0.1', port, path: `/${status}` }, options)).problem
  expect(await problemWith(200)).toBeUndefined()
  expect(await problemWith(302)).toBeUndefined()
  expect(await problemWith(503)).toBe('answered 503')
})

test('a probe fails if the server accepts the connection but does not respond', async () => {
  const port = await listen(createServer(socket => socket.resume().on('error', () => socket.destroy())))
  const result = await probe(
    { kind: 'http', ip: '127.0.0.1', port, path: '/' },
    { ...options, timeoutMs: 20 },
  )
  expect(result).toEqual({ failure: 'late', problem: 'no response within 20 ms' })
})

test('the result of a probe includes the status and the beginning of the body', async () => {
  const responses: Record<string, string> = { '/up': 'database gone', '/long': 'ü'.repeat(1_000_000) }
  const server = createHttpServer((asked, response) =>
    response.writeHead(500).end(responses[asked.url ?? '']),
  )
  const port = await listen(server)
  const get = (path: string) =>
    probe({ kind: 'http', ip: '127.0.0.1', port, path }, { ...options, bodyCharsMax: 200 })
  const failed = { failure: 'status', problem: 'answered 500', code: 500 }
  expect(await get('/up')).toEqual({ ...failed, body: 'database gone' })
  expect(await get('/long')).toEqual({ ...failed, body: 'ü'.repeat(200) })
})
