import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { type AddressInfo, connect, createServer } from 'node:net'
import { expect, test } from 'vitest'
import { systemRandom } from '../random.ts'
import {
  allocateFreePort,
  findListeningPorts,
  findNextFreePort,
  describePortHolder,
} from './port-holder.ts'

test('the process that listens on a port is found, and no process is found after it has closed the port', async () => {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  for (const ip of ['127.0.0.1', '0.0.0.0'])
    expect(describePortHolder({ ip, port })).toBe(`node (pid ${process.pid})`)
  expect(describePortHolder({ ip: '127.0.0.2', port })).toBeUndefined()
  expect(findListeningPorts(process.pid)).toContain(port)
  server.close()
  await once(server, 'close')
  expect(describePortHolder({ ip: '127.0.0.1', port })).toBeUndefined()
  expect(findListeningPorts(process.pid)).not.toContain(port)
})

test('100 listening ports are all found while they have open connections', async () => {
  const servers = Array.from({ length: 100 }, () => createServer().listen(0, '127.0.0.1'))
  await Promise.all(servers.map(server => once(server, 'listening')))
  const ports = servers.map(server => (server.address() as AddressInfo).port)
  const clients = ports.map(port => connect(port, '127.0.0.1'))
  await Promise.all(clients.map(client => once(client, 'connect')))
  const found = findListeningPorts(process.pid)
  for (const client of clients) client.end()
  await Promise.all(servers.map(server => once(server.close(), 'close')))
  expect(found).toEqual(expect.arrayContaining(ports))
})

test('the next port skips ports that are taken, and wraps around at the end of the range', () => {
  const taken = new Set([20_001])
  const next = [29_998, 29_999, 20_000].map(last => findNextFreePort(last, taken))
  expect(next).toEqual([29_999, 20_000, 20_002])
})

test('a port that a socket is bound to without listening is not free', async () => {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const localPort = findNextFreePort(allocateFreePort(systemRandom), new Set())
  const { port } = server.address() as AddressInfo
  // Uses Perl, because Node sets SO_REUSEADDR, which would let a listener share the port.
  const script = `IO::Socket::INET->new(LocalAddr => '127.0.0.1:${localPort}', PeerAddr => '127.0.0.1:${port}')->getline`
  spawn('perl', ['-MIO::Socket::INET', '-e', script], { stdio: 'ignore' })
  const [connection] = await once(server, 'connection')
  const chosen = allocateFreePort(systemRandom)
  connection.destroy()
  server.close()
  expect(chosen).not.toBe(localPort)
})

test('the same free port is never returned twice, even if nothing listens on it yet', () => {
  const ports = Array.from({ length: 100 }, () => allocateFreePort(systemRandom))
  expect(new Set(ports).size).toBe(100)
})
