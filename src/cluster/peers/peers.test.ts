import { text } from 'node:stream/consumers'
import { expect, test } from 'vitest'
import {
  allocateFreePort,
  Scope,
  silentLog,
  systemClock,
  systemRandom,
} from '../../base/tools/index.ts'
import { type BalancerStreams, startPeers } from './peers.ts'
import { ALL_ROUTES } from '../../agent/routes.ts'

test('a member cannot relay a stream from one load balancer to another load balancer', async () => {
  await using scope = new Scope()
  const ip = '127.0.0.1'
  const port = allocateFreePort(systemRandom)
  // The impostor shares the load balancer's address, so every connection to the impostor reaches the
  // load balancer.
  const members = ['lb-1', 'impostor'].map(name => ({ name, ip, port: 1, status: 'alive' }))
  const serf = { members: () => members, local: () => members[0] }
  const config = {
    cluster: { bind: { ip, port: 1 }, balancer_key: Buffer.alloc(32, 2) },
    api: { peer_port: port },
  }
  const deps = {
    clock: systemClock,
    log: silentLog,
    routes: ALL_ROUTES,
    cluster: { keys: [Buffer.alloc(32, 1)] },
  }
  const peers = await startPeers(
    config as never,
    { ...deps, serf: serf as never, backend: () => undefined },
    scope,
  )
  const streams = peers.balancerStreams as BalancerStreams
  streams.accept = from => stream => stream.end(from)
  const { signal } = new AbortController()
  expect(await text(await streams.open('lb-1', signal))).toBe('lb-1')
  await expect(streams.open('impostor', signal)).rejects.toThrow('refused the stream')
})

test('at most 32 members per IP address are queried, and a later member at another address is still queried', async () => {
  await using scope = new Scope()
  const memberAt = (ip: string, name: string) => ({ name, ip, port: 1, status: 'alive' })
  const invented = Array.from({ length: 100 }, (_, n) => memberAt('127.0.0.9', `x${n}`))
  const members = [memberAt('127.0.0.1', 'lb'), ...invented, memberAt('127.0.0.2', 'web')]
  const serf = { members: () => members, local: () => members[0] }
  const config = { cluster: { bind: members[0] }, api: { peer_port: allocateFreePort(systemRandom) } }
  const deps = {
    clock: systemClock,
    log: silentLog,
    routes: ALL_ROUTES,
    cluster: { keys: [Buffer.alloc(32, 1)] },
  }
  const peers = await startPeers(
    config as never,
    { ...deps, serf: serf as never, backend: () => undefined },
    scope,
  )
  const names = members.slice(1).map(({ name }) => name)
  const { failures } = await peers.askEach(names, 'GET /internal/facts', {})
  const tried = names.filter(name => !failures.get(name)?.message.includes('was not queried'))
  expect(tried).toEqual([...names.slice(0, 32), 'web'])
})
