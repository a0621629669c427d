import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import { setImmediate } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { open, send } from '../../../../test/harness/keys.ts'
import { eventually } from '../../../../test/harness/wait.ts'
import type { ReportEvent } from '../responses/index.ts'
import { ROUTES } from '../routes.ts'
import { Streams } from './streams.ts'

async function startStreams() {
  const listeners = new Set<(event: ReportEvent) => void>()
  const watch = (listener: (event: ReportEvent) => void) => {
    listeners.add(listener)
    return () => void listeners.delete(listener)
  }
  const streams = new Streams()
  const server = createServer((_, response) =>
    streams.send(response, { status: 200, body: watch }, ROUTES['GET /v1/stream']),
  )
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return {
    listeners,
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    emit(event: string, data: object) {
      for (const listener of listeners) listener({ event, data } as ReportEvent)
    },
    async [Symbol.asyncDispose]() {
      await streams[Symbol.asyncDispose]()
      server.close().closeAllConnections()
    },
  }
}

test('the 33rd stream is refused with an explanation until another stream is closed', async () => {
  await using server = await startStreams()
  const [first] = await Promise.all(Array.from({ length: 32 }, () => open(server.url)))
  expect(await send(server.url)).toMatchObject({
    status: 429,
    body: expect.stringContaining('close one'),
  })
  first?.destroy()
  await eventually(
    () => open(server.url),
    ({ statusCode }) => statusCode === 200,
    10,
  )
})

test('a client that does not read its stream is disconnected', async () => {
  await using server = await startStreams()
  await open(server.url)
  for (let i = 0; i < 1000 && server.listeners.size > 0; i++) {
    server.emit('report', { name: ' '.repeat(100_000) })
    await setImmediate()
  }
  expect(server.listeners.size).toBe(0)
})

test('secrets in events are masked, and a stream ends after the bye event', async () => {
  await using server = await startStreams()
  const events = text(await open(server.url))
  server.emit('report', { detail: 'postgres://shop:hunter2@db' })
  server.emit('bye', { why: 'stop' })
  server.emit('traffic', {})
  expect(await events).toBe(
    'event: report\ndata: {"detail":"postgres://shop:***@db"}\n\nevent: bye\ndata: {"why":"stop"}\n\n',
  )
})
