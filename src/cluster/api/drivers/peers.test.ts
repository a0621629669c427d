import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { text } from 'node:stream/consumers'
import { expect, test } from 'vitest'
import { Scope, silentLog, systemClock } from '../../../base/tools/index.ts'
import type { ApiBackend } from '../endpoints.ts'
import { openPeerStream, PeerClient, startPeerApi } from './peers.ts'
import { ALL_ROUTES } from '../../../agent/routes.ts'
import { askPeer } from '../../../../test/support/ask-peer.ts'

const KEY = Buffer.alloc(32, 1)
const OTHER_KEY = Buffer.alloc(32, 2)

async function freeAddress() {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  await new Promise(resolve => server.close(resolve))
  return { ip: '127.0.0.1', port }
}

const backend = {
  node: 'web-1',
  handlers: { 'GET /v1/status': () => ({ node: 'web-1' }) },
} as unknown as ApiBackend
const STATUS = { method: 'GET', path: '/v1/status' }

async function startPeer(scope: Scope, keys: readonly Uint8Array[]) {
  const address = await freeAddress()
  scope.use(
    await startPeerApi(
      address,
      { keys },
      { log: silentLog, routes: ALL_ROUTES, backend: () => backend },
    ),
  )
  return address
}

test('an agent with the cluster key gets a response, as does one with the previous key during a key rotation', async () => {
  await using scope = new Scope()
  const address = await startPeer(scope, [OTHER_KEY, KEY])
  for (const keys of [[KEY], [OTHER_KEY]])
    expect(await askPeer('web-1', address, { keys }, STATUS)).toEqual({
      status: 200,
      body: { node: 'web-1' },
    })
})

test('an agent without the cluster key can neither send requests to another agent nor respond to them', async () => {
  await using scope = new Scope()
  const address = await startPeer(scope, [KEY])
  await expect(askPeer('web-1', address, { keys: [OTHER_KEY] }, STATUS)).rejects.toThrow(
    'it has a different cluster key',
  )
})

test('an open connection gets no response after its key was removed, unless its agent has the new key', async () => {
  await using scope = new Scope()
  const keys = [KEY]
  const honestKeys = [KEY]
  const address = await startPeer(scope, keys)
  using thief = new PeerClient({ keys: [KEY] }, ALL_ROUTES, systemClock)
  using honest = new PeerClient({ keys: honestKeys }, ALL_ROUTES, systemClock)
  for (const client of [thief, honest]) await client.send('web-1', address, STATUS)

  keys[0] = honestKeys[0] = OTHER_KEY

  await expect(thief.send('web-1', address, STATUS)).rejects.toThrow('it has a different cluster key')
  expect(await honest.send('web-1', address, STATUS)).toMatchObject({ status: 200 })
})

test('another agent can read the status, but can neither change the configuration nor forward a request to a third agent', async () => {
  await using scope = new Scope()
  const address = await startPeer(scope, [KEY])
  for (const [method, path] of [
    ['POST', '/v1/apply'],
    ['POST', '/v1/handover'],
    ['GET', '/v1/status?node=web-2'],
  ] as const)
    expect(await askPeer('web-1', address, { keys: [KEY] }, { method, path })).toMatchObject({
      status: 403,
    })
})

test('only an agent with the balancer key can open a stream', async () => {
  await using scope = new Scope()
  const address = await freeAddress()
  const deps = { log: silentLog, routes: ALL_ROUTES, backend: () => backend, balancerKey: OTHER_KEY }
  scope.use(
    await startPeerApi(
      address,
      { keys: [KEY] },
      { ...deps, acceptStream: path => stream => stream.end(path) },
    ),
  )
  const open = (key: Uint8Array) => openPeerStream(address, key, '/hello', new AbortController().signal)
  expect(await text(await open(OTHER_KEY))).toBe('/hello')
  await expect(open(KEY)).rejects.toThrow('refused the stream')
})

test('if no agent listens, the error names the host and the address', async () => {
  const address = await freeAddress()
  await expect(askPeer('web-9', address, { keys: [KEY] }, STATUS)).rejects.toThrow(
    `the agent on web-9 is not responding at 127.0.0.1:${address.port}: connect ECONNREFUSED`,
  )
})

test('an agent still gets a response while an untrusted peer holds 600 idle connections', async () => {
  await using scope = new Scope()
  const address = await startPeer(scope, [KEY])
  const untrusted: Socket[] = []
  scope.defer(() => untrusted.forEach(socket => socket.destroy()))
  for (let i = 0; i < 600; i++) {
    const socket = connect({ host: address.ip, port: address.port, localAddress: '127.0.0.2' })
    untrusted.push(socket.on('error', () => undefined))
    // More than 200 connections at once would overflow the kernel's listen backlog.
    if (i % 200 === 199) await once(socket, 'connect')
  }
  expect(await askPeer('web-1', address, { keys: [KEY] }, STATUS)).toMatchObject({ status: 200 })
})
