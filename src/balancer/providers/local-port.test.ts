// @module-tag system
/**
 * Tests that a registry's credentials don't leak when the registry is down and another local user
 * listens on its port.
 */
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { chownSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { type AddressInfo, connect, createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { expect, onTestFinished, test } from 'vitest'
import { poolContext } from '../../../test/support/provider-conformance.ts'
import { findUntrustedPeerReason } from '../../base/outbound/index.ts'
import { REGISTRARS } from './index.ts'

const OTHER_UID = 54_321
const SECRET = 'open-sesame'

/**
 * A script that listens as another user. It prints its port, and then everything that its first client
 * sent. If the client doesn't speak HTTP, the script replies with ZooKeeper's handshake.
 */
const THIEF = `
  const [host, hides, port] = process.argv.slice(1)
  process.setuid(${OTHER_UID})
  const hello = Buffer.alloc(41)
  ;[37, 0, 30000, 0, 1, 16].forEach((number, index) => hello.writeInt32BE(number, 4 * index))
  const server = require('net').createServer(socket => {
    if (hides) server.close()
    let got = ''
    socket.on('error', () => {}).on('close', () => console.log(JSON.stringify(got)))
    socket.on('data', bytes => {
      if (got === '' && bytes[0] === 0) socket.write(hello)
      else socket.end()
      got += bytes
    })
  }).listen({ port: Number(port), host, ipv6Only: port > 0 }, () => console.log(server.address().port))`

/**
 * Starts the `THIEF` script on `host`. If `port` is given, the script listens on that port for IPv6
 * only.
 */
async function startThief(host: string, { hides = false, port = 0 } = {}) {
  const thief = spawn(process.execPath, ['-e', THIEF, host, hides ? 'yes' : '', String(port)])
  const directory = mkdtempSync(join(tmpdir(), 'muster-thief-'))
  onTestFinished(async () => {
    rmSync(directory, { recursive: true })
    if (thief.kill()) await once(thief, 'exit')
  })
  const lines = createInterface(thief.stdout)[Symbol.asyncIterator]()
  const nextLine = async () => String((await lines.next()).value)
  const file = join(directory, 'secret')
  writeFileSync(file, SECRET)
  return { port: await nextLine(), file, loot: nextLine }
}

async function register(registry: keyof typeof REGISTRARS, address: string, file: string) {
  const secret = registry === 'consul' ? { token_file: file } : { user: 'muster', password_file: file }
  const context = poolContext({ settings: { [registry]: { address: [address], ...secret } } })
  const create = await REGISTRARS[registry]()
  const registrar = create(undefined, { ...context, node: 'n1', service: 'web' })
  return await registrar.set([], new AbortController().signal).catch(String)
}

test.each([
  ['consul', '127.0.0.1', '127.0.0.1'],
  ['consul', '::', '127.0.0.2'],
  ['consul', '::1', '[::1]'],
  ['etcd', '0.0.0.0', 'localhost'],
  ['zookeeper', '::ffff:127.0.0.1', '127.0.0.1'],
] as const)(
  "another local user who impersonates %s on %s doesn't get the secret",
  async (registry, host, address) => {
    const { port, file, loot } = await startThief(host)
    const problem = await register(registry, `${address}:${port}`, file)
    expect(await loot()).not.toContain(SECRET)
    expect(problem).toContain(`belongs to the user ${OTHER_UID}`)
  },
)

test("another local user who stops listening right after accepting the connection doesn't get the secret", async () => {
  const { port, file, loot } = await startThief('127.0.0.1', { hides: true })
  // For ZooKeeper, the port's owner is checked after the handshake.
  await register('zookeeper', `127.0.0.1:${port}`, file)
  expect(await loot()).not.toContain(SECRET)
})

test('a registry that runs as the owner of the token file gets the token', async () => {
  const { port, file, loot } = await startThief('127.0.0.1')
  chownSync(file, OTHER_UID, 0)
  await register('consul', `127.0.0.1:${port}`, file)
  expect(await loot()).toContain(SECRET)
})

test("another user who listens on the same port for IPv6 doesn't block access to the registry", async () => {
  await using registry = createServer().listen(0, '127.0.0.1')
  await once(registry, 'listening')
  const { port } = registry.address() as AddressInfo
  expect((await startThief('::', { port })).port).toBe(String(port))
  const socket = connect(port, '127.0.0.1')
  await once(socket, 'connect')
  const problem = await findUntrustedPeerReason(socket, { users: [], file: undefined })
  socket.destroy()
  expect(problem).toBeUndefined()
})

test.for(['up', 'down'])(
  "another local user who listens on a secondary address of an interface that is %s doesn't get the secret",
  state => {
    const network = `ip link set lo up && ip link add e0 type veth peer name e1 && ip link set e0 up &&
    ip link set e1 ${state} && ip addr add 10.9.0.1/24 dev e0 && ip addr add 10.9.0.2/24 dev e0 && exec "$@"`
    const script = `
    import { connect, createServer } from 'node:net'
    import { findUntrustedPeerReason } from '${new URL('../../base/outbound/drivers/local-port.ts', import.meta.url).href}'
    process.seteuid(${OTHER_UID})
    createServer().listen(8500, '10.9.0.2', () => {
      process.seteuid(0)
      const socket = connect(8500, '10.9.0.2', async () => {
        console.log(await findUntrustedPeerReason(socket, { users: [] }))
        process.exit()
      })
    })`
    const node = [process.execPath, '--import=tsx', '--input-type=module', '-e', script]
    const output = execFileSync('unshare', ['-n', 'sh', '-c', network, 'sh', ...node])
    expect(String(output)).toContain(`belongs to the user ${OTHER_UID}`)
  },
)
