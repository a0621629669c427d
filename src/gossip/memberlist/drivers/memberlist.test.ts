import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { expect, test } from 'vitest'
import { silentLog, systemClock, systemRandom } from '../../../base/tools/index.ts'
import {
  askForMembers,
  Keyring,
  type Memberlist,
  type MemberlistDelegate,
  startMemberlist,
} from '../index.ts'
import { StartError } from './errors.ts'
import type { MemberlistConfig } from './memberlist-config.ts'

const config = (name: string): MemberlistConfig => ({
  name,
  bind: { ip: '127.0.0.1', port: 0 },
  profile: 'lan',
  meta: Uint8Array.of(0xff, 0x80),
  versions: [1, 5, 2, 2, 5, 5],
})

const silentDelegate: MemberlistDelegate = {
  ackPayload: () => undefined,
  broadcasts: () => [],
  queued: () => 0,
  localState: () => new Uint8Array(0),
  userMessage() {},
  mergeState() {},
  changed() {},
  conflict() {},
  pingDone() {},
}

function start(
  more: Partial<MemberlistConfig> & { name: string },
  delegate: Partial<MemberlistDelegate> = {},
) {
  const deps = {
    clock: systemClock,
    random: systemRandom,
    log: silentLog,
    delegate: { ...silentDelegate, ...delegate },
  }
  return startMemberlist({ ...config(more.name), ...more }, deps)
}

const addressOf = (member: Memberlist) => `127.0.0.1:${member.boundPort}`

test('two nodes join each other over loopback, with and without encryption', async () => {
  for (const keyring of [undefined, new Keyring([new Uint8Array(32).fill(7)])]) {
    await using a = await start({ name: 'a', keyring })
    await using b = await start({ name: 'b', keyring })
    expect(await b.join([addressOf(a)])).toMatchObject({ contacted: 1, errors: [] })
    expect([a.aliveCount(), b.aliveCount()]).toEqual([2, 2])
  }
})

test('a program with the right key gets the list of members without joining', async () => {
  const key = new Uint8Array(32).fill(7)
  const otherKey = new Uint8Array(32).fill(8)
  await using a = await start({ name: 'a', keyring: new Keyring([key]) })
  const ask = async (...keys: Uint8Array[]) => {
    const config = { keyring: new Keyring(keys), clock: systemClock, random: systemRandom }
    return (await askForMembers({ ip: '127.0.0.1', port: a.boundPort }, config))?.map(
      ({ name }) => name,
    )
  }
  expect(await ask(key)).toEqual(['a'])
  expect([await ask(otherKey), await ask()]).toEqual([undefined, undefined])
  expect(a.aliveCount()).toBe(1)
})

test('new metadata that is sent directly to a member arrives without gossip', async () => {
  const arrived = Promise.withResolvers<Uint8Array>()
  await using a = await start(
    { name: 'a' },
    { changed: (change, member) => change === 'update' && arrived.resolve(member.meta) },
  )
  await using b = await start({
    name: 'b',
    overrides: { gossipIntervalMs: 60_000, probeIntervalMs: 60_000 },
  })
  await b.join([addressOf(a)])
  const done = expect(
    b.updateMeta(Uint8Array.of(0xff, 0x80, 1), { directTo: ['a'], timeoutMs: 50 }),
  ).rejects.toMatchObject({ code: 'MEMBERLIST_BROADCAST_TIMEOUT' }) // The broadcast times out, because this test disables gossip.
  expect([...(await arrived.promise)]).toEqual([0xff, 0x80, 1])
  await done
})

test('a member that leaves is seen as left, and `leave` resolves once the message has spread', async () => {
  await using a = await start({ name: 'a' })
  await using b = await start({ name: 'b' })
  await b.join([addressOf(a)])
  await b.leave(5000)
  expect(a.members().find(({ name }) => name === 'b')?.state).toBe('left')
})

test('a user message reaches the delegate of the other node', async () => {
  const arrived = Promise.withResolvers<Uint8Array>()
  await using a = await start({ name: 'a' }, { userMessage: arrived.resolve })
  await using b = await start({ name: 'b' })
  b.sendUserMessage({ ip: '127.0.0.1', port: a.boundPort }, Uint8Array.of(3, 1, 2))
  expect([...(await arrived.promise)]).toEqual([3, 1, 2])
})

test('a node refuses data that it cannot decrypt, on both sockets', async () => {
  await using a = await start({ name: 'a', keyring: new Keyring([new Uint8Array(16)]) })
  await using b = await start({ name: 'b' })
  const result = await b.join([addressOf(a)])
  expect(result.contacted).toBe(0)
  expect(result.errors[0]?.error.message).toMatch(/encrypt/i)
  expect(a.aliveCount()).toBe(1)
})

test('a port that is already in use causes an error that names the address', async () => {
  const other = createServer().listen(0, '127.0.0.1')
  await once(other, 'listening')
  const address = other.address()
  const port = typeof address === 'object' && address !== null ? address.port : 0
  const refused = start({ name: 'a', bind: { ip: '127.0.0.1', port } })
  await expect(refused).rejects.toThrow(StartError)
  await expect(refused).rejects.toThrow(`127.0.0.1:${port}`)
  other.close()
})

test('a node that listens on all IPv4 addresses announces an address of four bytes', async () => {
  await using a = await start({
    name: 'a',
    bind: { ip: '0.0.0.0', port: 0 },
    advertise: { ip: '127.0.0.1', port: 0 },
  })
  expect([...a.local.addr]).toEqual([127, 0, 0, 1])
  expect(a.local.port).toBe(a.boundPort)
})

test('a node that listens on :: reaches an IPv4 member over UDP', async () => {
  const advertise = { ip: '127.0.0.1', port: 0 }
  const heard = Promise.withResolvers<Uint8Array>()
  await using a = await start({ name: 'a', bind: { ip: '::', port: 0 }, advertise })
  await using b = await start({ name: 'b' }, { userMessage: heard.resolve })
  a.sendUserMessage({ ip: '127.0.0.1', port: b.boundPort }, Uint8Array.of(7))
  expect([...(await heard.promise)]).toEqual([7])
})

const isSerfHere = hasSerf()

test.runIf(isSerfHere || process.env.CI === 'true')(
  'a real Serf agent accepts a Muster node as a member, and sees it leave',
  { tags: 'system' },
  async () => {
    const updated = Promise.withResolvers<void>()
    // Serf cannot report a port that the kernel chose, so it gets an address that no other test uses.
    const serf = { ip: '127.0.79.46', port: 17946 }
    const gossip = `${serf.ip}:${serf.port}`
    const rpc = `${serf.ip}:17373`
    const args = ['agent', '-node=serf-a', `-bind=${gossip}`, `-rpc-addr=${rpc}`, '-profile=local']
    const agent = spawn('serf', args, { stdio: ['ignore', 'pipe', 'inherit'] })
    const exited = once(agent, 'exit')
    try {
      await once(agent.stdout, 'data')
      await using a = await start(
        { name: 'muster-a' },
        { changed: (_, member) => member.name === 'serf-a' && updated.resolve() },
      )
      while ((await a.join([gossip])).contacted === 0) {
        expect(agent.exitCode).toBeNull()
        await new Promise(resolve => systemClock.after(50, () => resolve(undefined)))
      }
      await updated.promise
      const deps = { clock: systemClock, random: systemRandom }
      const namesInList = async () => {
        const list = await askForMembers(serf, deps)
        return list?.map(({ name }) => name).sort()
      }
      await expect.poll(namesInList, { timeout: 20_000 }).toEqual(['muster-a', 'serf-a'])
      expect(members(rpc)).toMatch(/muster-a\s+127\.0\.0\.1:\d+\s+alive/)
      await a.leave(5000)
      // Serf may report "failed", because this node never sent Serf's leave intent.
      expect(members(rpc)).toMatch(/muster-a\s+127\.0\.0\.1:\d+\s+(failed|left)/)
    } finally {
      agent.kill('SIGKILL')
      await exited
    }
  },
)

function members(rpc: string): string {
  return execFileSync('serf', ['members', `-rpc-addr=${rpc}`], { encoding: 'utf8' })
}

function hasSerf(): boolean {
  try {
    execFileSync('serf', ['version'], { stdio: 'ignore' })
    return true
  } catch {
    return false // Serf isn't installed. With `CI=true`, the test runs anyway and fails.
  }
}

test('a node can join while untrusted peers hold more connections than the limit, even from the same address', async () => {
  const keyring = new Keyring([new Uint8Array(32).fill(7)])
  await using a = await start({ name: 'a', keyring })
  await using b = await start({ name: 'b', keyring })
  const untrusted: Socket[] = []
  for (let i = 0; i < 200; i++) {
    const socket = connect({
      host: '127.0.0.1',
      port: a.boundPort,
      localAddress: `127.0.0.${1 + (i % 4)}`,
    })
    untrusted.push(socket.on('error', () => undefined))
    await new Promise(resolve => socket.write(Uint8Array.of(0x0a), resolve))
  }
  expect(await b.join([addressOf(a)])).toMatchObject({ contacted: 1, errors: [] })
  for (const socket of untrusted) socket.destroy()
})

test('a ping counts as refused if the response is a replayed ack, or if the port is closed', async () => {
  const keyring = new Keyring([new Uint8Array(32).fill(7)])
  await using a = await start({ name: 'a', keyring })
  await using b = await start({ name: 'b', keyring })
  const recorded: Buffer[] = []
  const neighbour = createServer(socket => {
    socket.on('error', () => undefined).resume()
    if (recorded.length > 0) return void socket.end(Buffer.concat(recorded))
    socket
      .pipe(connect(b.boundPort, '127.0.0.1').on('data', (chunk: Buffer) => recorded.push(chunk)))
      .pipe(socket)
  }).listen(0, '127.0.0.1')
  await once(neighbour, 'listening')
  const address = { ip: '127.0.0.1', port: (neighbour.address() as AddressInfo).port }
  expect([await a.ping('b', address), await a.ping('b', address)]).toEqual(['answered', 'refused'])
  neighbour.close()
  expect(await a.ping('b', address)).toBe('refused')
})

test('a sender with a different key is untrusted, unless this node contacted it first', async () => {
  await using a = await start({ name: 'a', keyring: new Keyring([new Uint8Array(32).fill(7)]) })
  await using b = await start({ name: 'b', keyring: new Keyring([new Uint8Array(32).fill(8)]) })
  await b.join([addressOf(a)])
  expect([...a.unknownKeySenders(), ...b.unknownKeySenders()]).toMatchObject([
    { isUntrusted: true },
    { isUntrusted: false },
  ])
})
