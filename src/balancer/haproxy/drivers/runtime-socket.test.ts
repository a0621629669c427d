import { mkdtempSync, rmSync } from 'node:fs'
import { createServer, type Server, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { VirtualClock } from '../../../../test/simulator/virtual-clock.ts'
import { systemClock } from '../../../base/tools/index.ts'
import { RuntimeSocketError } from '../config/errors.ts'
import { askMaster, openRuntimeSession } from './runtime-socket.ts'

let folder = ''
let path = ''
const servers: Server[] = []
const sockets: Socket[] = []

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), 'muster-rs-'))
  path = join(folder, 's')
})
afterEach(async () => {
  for (const socket of sockets.splice(0)) socket.destroy()
  for (const server of servers.splice(0)) await new Promise(done => server.close(done))
  rmSync(folder, { recursive: true, force: true })
})

/** Starts a fake HAProxy socket that calls `answer` for each line that it receives. */
async function haproxy(answer: (line: string, socket: Socket) => void): Promise<void> {
  const server = createServer(socket => {
    sockets.push(socket)
    socket.setEncoding('utf8')
    socket.on('error', () => socket.destroy())
    socket.on('data', (text: string) => {
      for (const line of text.split('\n').filter(Boolean)) answer(line, socket)
    })
  })
  servers.push(server)
  await new Promise<void>(done => server.listen(path, done))
}

const PROMPT = '\n> '
const isGreeting = (line: string) => line === 'prompt' || line.startsWith('set severity')
const open = (timeoutMs = 60_000) => openRuntimeSession(path, { timeoutMs, clock: systemClock })

test('if the socket does not exist, the error includes its path', async () => {
  await expect(open()).rejects.toThrow(RuntimeSocketError)
  await expect(open()).rejects.toThrow(path)
})

test('a command times out if HAProxy does not respond', async () => {
  await haproxy((line, socket) => {
    if (line === 'prompt') socket.write(PROMPT)
  })
  await expect(open(200)).rejects.toThrow('no response within 200 ms')
})

test('a reply that arrived while the agent was stalled does not cause a timeout', async () => {
  const clock = new VirtualClock()
  await haproxy((line, socket) => {
    socket.write(`reply${PROMPT}`)
    // After a stall, Node runs the timers before it reads the sockets.
    if (!isGreeting(line)) setImmediate(() => clock.advance(5_000))
  })
  const session = await openRuntimeSession(path, { timeoutMs: 2_000, clock })
  for (const line of ['show info', 'show stat']) expect(await session.command(line)).toBe('reply')
  session.close()
})

test('all waiting commands fail if HAProxy closes the connection', async () => {
  await haproxy((line, socket) => {
    if (isGreeting(line)) socket.write(PROMPT)
    else socket.end('half a repl')
  })
  const session = await open()
  const first = session.command('show info')
  const second = session.command('show stat')
  await expect(first).rejects.toThrow('closed the connection')
  await expect(second).rejects.toThrow('closed the connection')
  await expect(session.command('show info')).rejects.toThrow(RuntimeSocketError)
})

test('a command fails if its reply is too long', async () => {
  const noise = 'x'.repeat(1 << 20)
  await haproxy((line, socket) => {
    if (isGreeting(line)) return void socket.write(PROMPT)
    const pour = (): void => {
      if (!socket.destroyed) {
        socket.write(noise)
        setImmediate(pour)
      }
    }
    pour()
  })
  const session = await open(10_000)
  await expect(session.command('show stat')).rejects.toThrow('reply too long')
})

test('each command gets its own reply, even if replies arrive in pieces', async () => {
  await haproxy((line, socket) => {
    if (isGreeting(line)) return void socket.write(PROMPT)
    for (const piece of [`of ${line}`, '\n', '>', ' ']) socket.write(piece)
  })
  const session = await open()
  expect(await Promise.all(['a', 'b', 'c'].map(line => session.command(line)))).toEqual([
    'of a',
    'of b',
    'of c',
  ])
  session.close()
})

test('a line that HAProxy could interpret as two commands is never sent', async () => {
  const seen: string[] = []
  await haproxy((line, socket) => {
    seen.push(line)
    socket.write(PROMPT)
  })
  const session = await open()
  for (const line of [
    'show info;quit',
    'show\ninfo',
    'set map a b c\\',
    `add acl ${'x'.repeat(9_000)}`,
  ])
    await expect(session.command(line)).rejects.toThrow('not a single command')
  await expect(session.command('set ssl cert a <<', 'one\n\nshutdown sessions\n')).rejects.toThrow(
    RuntimeSocketError,
  )
  await expect(session.command('set ssl cert a <<', 'x'.repeat(17_000))).rejects.toThrow(
    RuntimeSocketError,
  )
  session.close()
  expect(seen.filter(line => !isGreeting(line))).toEqual([])
})

test('a command to the master fails after its timeout if there is no response', async () => {
  await haproxy(() => undefined)
  await expect(askMaster(path, 'show proc', { timeoutMs: 200, clock: systemClock })).rejects.toThrow(
    'no response within 200 ms',
  )
})
