import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { expect, onTestFinished, test } from 'vitest'
import { type Log, type LogFields, silentLog } from '../../../../base/tools/index.ts'
import { VirtualClock } from '../../../../../test/support/index.ts'
import type { SerfEvent } from '../../events.ts'
import type { RpcBackend } from '../backend.ts'
import { asText, ValueScanner } from '../../../../base/codec/index.ts'
import { decodeRecord, encodeRecord, type Fields } from '../records.ts'
import { startRpcServer } from './server.ts'

const VALUE_BYTES_MAX = 1024 * 1024
const textField = (fields: Fields, name: string) => asText(fields.get(name))

async function served(parts: Partial<RpcBackend> = {}, config: { authKey?: string } = {}) {
  const clock = new VirtualClock()
  const logged: { fields: LogFields; sentence: string }[] = []
  const log: Log = {
    ...silentLog,
    warn: (fields, sentence) => void logged.push({ fields, sentence }),
    child: () => log,
  }
  const backend = { coordinate: () => undefined, ...parts } as RpcBackend
  const server = await startRpcServer(
    { bind: { ip: '127.0.0.1', port: 0 }, ...config },
    { clock, log, backend },
  )
  onTestFinished(() => server.stop())
  const dial = async () => {
    const socket = connect({ host: server.address.ip, port: server.address.port })
    onTestFinished(() => void socket.destroy())
    socket.on('error', () => {})
    await once(socket, 'connect')
    return socket
  }
  return { clock, logged, dial }
}

const request = (command: string, seq: number, body?: Parameters<typeof encodeRecord>[0]) =>
  Buffer.concat([
    encodeRecord({ Command: command, Seq: seq }),
    body === undefined ? new Uint8Array(0) : encodeRecord(body),
  ])

/** Returns a function that reads the next value from the socket. */
function reader(socket: Socket) {
  const scanner = new ValueScanner(VALUE_BYTES_MAX)
  const chunks = socket[Symbol.asyncIterator]() as AsyncIterator<Uint8Array>
  return async () => {
    for (;;) {
      const bytes = scanner.takeNextValue()
      if (bytes !== undefined) return decodeRecord(bytes)
      const { value, done } = await chunks.next()
      if (done === true) throw new Error('the agent has closed the connection')
      scanner.push(value as Uint8Array)
    }
  }
}

test('a monitor that stops reading loses lines after a megabyte, and receives new lines once it reads again', async () => {
  let say: ((line: string) => void) | undefined
  let listening: () => void = () => {}
  const listens = new Promise<void>(resolve => (listening = resolve))
  const onLine = (listener: (line: string) => void) => {
    say = listener
    listening()
    return () => (say = undefined)
  }
  const { logged, dial } = await served({ logs: { recent: () => [], onLine } })
  const socket = await dial()
  const next = reader(socket)
  socket.write(
    Buffer.concat([
      request('handshake', 1, { Version: 1 }),
      request('monitor', 2, { LogLevel: 'info' }),
    ]),
  )
  expect([textField(await next(), 'Error'), textField(await next(), 'Error')]).toEqual(['', ''])
  await listens
  socket.pause()
  const lines = 30_000
  for (let i = 0; i < lines; i++) say?.(`2026/11/20 09:43:12 [INFO] agent: ${i} ${'x'.repeat(1_000)}`)
  expect(logged.map(({ sentence }) => sentence)).toEqual([
    'an RPC client is reading too slowly; dropping its records',
  ])
  const read: number[] = []
  for (;;) {
    await next()
    read.push(Number(/agent: (\d+)/.exec(textField(await next(), 'Log'))?.[1]))
    if (socket.readableLength === 0 && read.length > 100 && say !== undefined) {
      say('2026/11/20 09:43:12 [INFO] agent: 999999 last')
      if (read.at(-1) === 999_999) break
    }
  }
  // Only one megabyte is queued, plus whatever fits in the kernel's buffers.
  expect(read.length).toBeLessThan(lines / 3)
  expect(read).toEqual([...read].sort((a, b) => a - b))
  expect(logged.at(-1)?.sentence).toBe(
    'an RPC client is reading again; some of its records were dropped',
  )
})

test('a client that sends nothing for ten seconds is disconnected, and one that has sent its handshake is not', async () => {
  const { clock, dial } = await served()
  const silent = await dial()
  const greeted = await dial()
  const next = reader(greeted)
  greeted.write(request('handshake', 1, { Version: 1 }))
  expect(textField(await next(), 'Error')).toBe('')
  const closed = once(silent, 'close')
  silent.resume()
  clock.advance(10_000)
  await closed
  greeted.write(request('get-coordinate', 2, { Node: 'x' }))
  expect(textField(await next(), 'Error')).toBe('')
  expect((await next()).get('Ok')).toBe(false)
})

test('an agent without a log accepts a monitor request, and the connection stays open', async () => {
  const { dial } = await served()
  const socket = await dial()
  const next = reader(socket)
  socket.write(
    Buffer.concat([
      request('handshake', 1, { Version: 1 }),
      request('monitor', 2, { LogLevel: 'info' }),
      request('get-coordinate', 3, { Node: 'x' }),
    ]),
  )
  const errors = [await next(), await next(), await next()].map(header => textField(header, 'Error'))
  expect(errors).toEqual(['', '', ''])
  expect((await next()).get('Ok')).toBe(false)
})

test("a client's queries end when it disconnects, even if their deadline is years away", async () => {
  let closed: () => void = () => {}
  const closing = new Promise<void>(resolve => (closed = resolve))
  const never = { next: () => new Promise<never>(() => {}) }
  const query = async () => ({ [Symbol.asyncIterator]: () => never, close: () => closed() })
  const { dial } = await served({ query })
  const socket = await dial()
  const next = reader(socket)
  const years = { Name: 'q', Timeout: 9_200_000_000_000_000_000n }
  socket.write(Buffer.concat([request('handshake', 1, { Version: 1 }), request('query', 2, years)]))
  expect([textField(await next(), 'Error'), textField(await next(), 'Error')]).toEqual(['', ''])
  socket.destroy()
  await closing
})

const handshake = request('handshake', 1, { Version: 1 })

/**
 * Sends `bytes` to the server.
 * @returns the `Error` field of the response, or "closed" if the connection was closed instead
 */
function responseTo(socket: Socket, bytes: Uint8Array): Promise<string> {
  return new Promise(resolve => {
    if (socket.destroyed) return resolve('closed')
    socket.once('data', (response: Buffer) => resolve(textField(decodeRecord(response), 'Error')))
    socket.once('close', () => resolve('closed'))
    socket.write(bytes)
  })
}

test('the server accepts 256 of a thousand connections, closes the others and logs it once', async () => {
  const { logged, dial } = await served({ members: () => [] })
  const sockets = await Promise.all(Array.from({ length: 1000 }, () => dial()))
  const outcomes = await Promise.all(sockets.map(socket => responseTo(socket, handshake)))
  expect(outcomes.filter(outcome => outcome === 'closed')).toHaveLength(744)
  expect(logged.map(({ sentence }) => sentence)).toEqual([
    'refused an RPC client: too many connections',
  ])
  const greeted = sockets.filter((_, nth) => outcomes[nth] === '')
  expect(greeted).toHaveLength(256)
  expect(await responseTo(greeted[255] as Socket, request('members', 2))).toBe('')
  greeted[0]?.destroy()
  let response = 'closed'
  // Retry until the agent has noticed the closed connection.
  while (response === 'closed') response = await responseTo(await dial(), handshake)
  expect(response).toBe('')
})

test("a client without the key gets Serf's error and is disconnected after ten seconds", async () => {
  const { clock, dial } = await served({}, { authKey: 'sekret' })
  const untrusted = await dial()
  const friend = await dial()
  const next = reader(untrusted)
  const nextForFriend = reader(friend)
  untrusted.write(
    Buffer.concat([handshake, request('members', 2), request('auth', 3, { AuthKey: 'wrong' })]),
  )
  const errors = [await next(), await next(), await next()].map(header => textField(header, 'Error'))
  expect(errors).toEqual(['', 'Authentication required', 'Invalid authentication token'])
  friend.write(Buffer.concat([handshake, request('auth', 2, { AuthKey: 'sekret' })]))
  expect([
    textField(await nextForFriend(), 'Error'),
    textField(await nextForFriend(), 'Error'),
  ]).toEqual(['', ''])
  const closed = once(untrusted, 'close')
  untrusted.resume()
  clock.advance(10_000)
  await closed
  expect(friend.destroyed).toBe(false)
})

test('a stream that is not read uses limited memory, and other streams lose nothing', async () => {
  const listeners = new Set<(event: SerfEvent) => void>()
  const onEvent = (listener: (event: SerfEvent) => void) => {
    listeners.add(listener)
    return () => void listeners.delete(listener)
  }
  const { logged, dial } = await served({ onEvent })
  const slow = await dial()
  const quick = await dial()
  const slowNext = reader(slow)
  const quickNext = reader(quick)
  for (const [socket, next] of [
    [slow, slowNext],
    [quick, quickNext],
  ] as const) {
    socket.write(Buffer.concat([handshake, request('stream', 2, { Type: '*' })]))
    expect([textField(await next(), 'Error'), textField(await next(), 'Error')]).toEqual(['', ''])
  }
  while (listeners.size < 2) await new Promise(resolve => setImmediate(resolve))
  slow.pause()
  const tell = (ltime: number) => {
    const event: SerfEvent = {
      kind: 'user',
      name: 'n',
      payload: Buffer.alloc(9000),
      ltime,
      coalesce: false,
    }
    for (const listener of listeners) listener(event)
  }
  for (let ltime = 1; ltime <= 5000; ltime++) {
    tell(ltime)
    await quickNext()
    expect((await quickNext()).get('LTime')).toBe(ltime)
  }
  expect(logged.map(({ sentence }) => sentence)).toEqual([
    'an RPC client is reading too slowly; dropping its records',
  ])
  let read = 0
  let last = 0
  while (last !== 9999) {
    await slowNext()
    last = Number((await slowNext()).get('LTime'))
    read++
    if (slow.readableLength === 0 && read > 50) tell(9999)
  }
  expect(read).toBeLessThan(2500) // Only one megabyte is queued, plus whatever fits in the kernel's buffers.
})
