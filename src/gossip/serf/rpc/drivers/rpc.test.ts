import { execFile, spawn } from 'node:child_process'
import { existsSync } from 'node:fs'
import { connect, createServer } from 'node:net'
import { expect, onTestFinished, test } from 'vitest'
import {
  type Address,
  formatAddress,
  silentLog,
  sleep,
  systemClock,
} from '../../../../base/tools/index.ts'
import type { QueryEvent, SerfEvent } from '../../events.ts'
import type { SerfMember } from '../../member.ts'
import type { ReceivedResponse } from '../../effects.ts'
import type { RpcBackend } from '../backend.ts'
import { connectRpc, type RpcEventRecord } from './client.ts'
import { startRpcServer } from './server.ts'

const hasSerf = existsSync('/usr/bin/serf')
const realTest = hasSerf || process.env['CI'] === 'true' ? test : test.skip
const deps = { log: silentLog, clock: systemClock }
const loopback = (port: number): Address => ({ ip: '127.0.0.1', port })

function member(
  name: string,
  tags: Record<string, string>,
  status: SerfMember['status'] = 'alive',
): SerfMember {
  const versions = {
    protocolMin: 1,
    protocolMax: 5,
    protocolCur: 2,
    delegateMin: 2,
    delegateMax: 5,
    delegateCur: 5,
  }
  const addr = Uint8Array.of(10, 0, 0, 7)
  return {
    name,
    addr,
    ip: '10.0.0.7',
    port: 7946,
    tags,
    status,
    ...versions,
    statusLTime: 0,
    goneAtMs: 0,
  }
}

/** An in-memory agent that knows two members. It records the commands that it receives in `asked`. */
class SmallAgent implements RpcBackend {
  readonly asked: unknown[] = []
  readonly listeners = new Set<(event: SerfEvent) => void>()
  own: Record<string, string> = { role: 'web' }

  members = () => [member('web-1', this.own), member('gone', {}, 'failed')]
  tags = () => this.own
  stats = () => ({ agent: { name: 'web-1' }, serf: { members: '2' } })
  afterLeave = () => void this.asked.push('stop')
  coordinate = () => undefined
  keys = () => Promise.reject(new Error('this agent has no keys'))

  async setTags(tags: Record<string, string>): Promise<void> {
    if (JSON.stringify(tags).length > 512)
      throw new Error('Encoded length of tags exceeds limit of 512 bytes')
    this.own = tags
  }
  async join(addresses: readonly string[], options: { ignoreOldEvents: boolean }) {
    this.asked.push(['join', ...addresses, options.ignoreOldEvents])
    const errors = addresses
      .filter(address => address.startsWith('192.'))
      .map(address => ({ address, error: new Error('no route') }))
    return { contacted: addresses.length - errors.length, errors }
  }
  async leave(): Promise<void> {
    this.asked.push('leave')
  }
  async forceLeave(name: string, prune: boolean): Promise<void> {
    this.asked.push(['force-leave', name, prune])
  }
  async userEvent(name: string, payload: Uint8Array, coalesce: boolean): Promise<void> {
    this.asked.push(['event', name, Buffer.from(payload).toString(), coalesce])
    for (const listener of this.listeners) listener({ kind: 'user', name, payload, ltime: 3, coalesce })
  }
  onEvent(listener: (event: SerfEvent) => void) {
    this.listeners.add(listener)
    return () => void this.listeners.delete(listener)
  }
  async *query(): AsyncGenerator<ReceivedResponse> {
    yield { kind: 'ack', from: 'web-1', payload: new Uint8Array(0) }
    yield { kind: 'response', from: 'web-1', payload: Buffer.from('1.5\n') }
    // The `serf` command handles pending records in random order, so the end of the query has to arrive
    // later than the responses.
    await sleep(systemClock, 200)
  }
}

async function served(config: { authKey?: string } = {}) {
  const agent = new SmallAgent()
  const server = await startRpcServer({ bind: loopback(0), ...config }, { ...deps, backend: agent })
  onTestFinished(() => server.stop())
  return { agent, address: server.address }
}

/** Runs the real `serf` command against the RPC server at `address`. */
function serf(address: Address, ...args: string[]): Promise<{ status: number; out: string }> {
  const [command = '', ...rest] = args
  return new Promise(resolve => {
    execFile(
      '/usr/bin/serf',
      [command, `-rpc-addr=${formatAddress(address)}`, ...rest],
      (failure, stdout, stderr) => {
        resolve({ status: failure === null ? 0 : Number(failure.code), out: stdout + stderr })
      },
    )
  })
}

realTest(
  'the serf command lists and filters the members of our agent',
  { tags: 'system' },
  async () => {
    const { address } = await served()
    const all = await serf(address, 'members')
    expect(all.out).toMatch(/^web-1 +10\.0\.0\.7:7946 +alive +role=web$/m)
    expect((await serf(address, 'members', '-status=failed')).out).toMatch(/^gone /)
    const json = JSON.parse(
      (await serf(address, 'members', '-format=json', '-tag', 'role=w.b')).out,
    ) as unknown
    const protocol = { max: 5, min: 2, version: 5 }
    expect(json).toEqual({
      members: [
        {
          name: 'web-1',
          addr: '10.0.0.7:7946',
          port: 7946,
          tags: { role: 'web' },
          status: 'alive',
          protocol,
        },
      ],
    })
    expect(await serf(address, 'members', '-name=(')).toEqual({
      status: 1,
      out: 'Error retrieving members: client closed\n',
    })
  },
)

realTest(
  'the serf commands join, tags, event, query, force-leave, info and leave work with our agent',
  { tags: 'system' },
  async () => {
    const { agent, address } = await served()
    expect((await serf(address, 'join', '10.0.0.8', '192.0.2.1')).out).toContain(
      'by contacting 1 nodes',
    )
    expect(await serf(address, 'join', '192.0.2.1')).toEqual({
      status: 1,
      out: 'Error joining the cluster: 1 error occurred:\n\t* Failed to join 192.0.2.1: no route\n\n\n',
    })
    expect((await serf(address, 'tags', '-set', 'dc=x', '-delete', 'role')).out).toContain(
      'Successfully updated',
    )
    expect(agent.own).toEqual({ dc: 'x' })
    expect((await serf(address, 'tags', '-set', `big=${'x'.repeat(600)}`)).out).toContain(
      'exceeds limit of 512 bytes',
    )
    expect((await serf(address, 'event', '-coalesce=false', 'deploy', 'v1')).status).toBe(0)
    expect((await serf(address, 'query', 'load')).out).toContain("Response from 'web-1': 1.5")
    expect((await serf(address, 'force-leave', '-prune', 'gone')).status).toBe(0)
    expect((await serf(address, 'info')).out).toContain('name = web-1')
    expect(await serf(address, 'leave')).toEqual({ status: 0, out: 'Graceful leave complete\n' })
    expect(agent.asked).toEqual([
      ['join', '10.0.0.8', '192.0.2.1', true],
      ['join', '192.0.2.1', true],
      ['event', 'deploy', 'v1', false],
      ['force-leave', 'gone', true],
      'leave',
      'stop',
    ])
  },
)

realTest(
  'the serf command needs the authentication key of our agent, if it has one',
  { tags: 'system' },
  async () => {
    const { address } = await served({ authKey: 'sekret' })
    expect((await serf(address, 'members')).out).toBe(
      'Error retrieving members: Authentication required\n',
    )
    expect((await serf(address, 'members', '-rpc-auth=wrong')).out).toContain(
      'Invalid authentication token',
    )
    expect((await serf(address, 'members', '-rpc-auth=sekret')).out).toContain('web-1')
    await expect(connectRpc(address, { timeoutMs: 5000, authKey: 'no' })).rejects.toMatchObject({
      code: 'RPC_AUTH',
    })
  },
)

test("Muster's RPC client works with Muster's agent: members, tags, joins, streams and queries", async () => {
  const { agent, address } = await served()
  using client = await connectRpc(address, { timeoutMs: 5000 })
  expect((await client.members({ status: 'alive' })).map(({ name }) => name)).toEqual(['web-1'])
  await client.updateTags({ a: '1' }, ['role'])
  expect(agent.own).toEqual({ a: '1' })
  expect(await client.join(['10.0.0.8'])).toBe(1)
  await expect(client.join(['192.0.2.1'])).rejects.toMatchObject({ code: 'RPC_REFUSED' })
  const responses: ReceivedResponse[] = []
  for await (const response of await client.query({ name: 'load' })) responses.push(response)
  expect(responses.map(({ kind, from }) => [kind, from])).toEqual([
    ['ack', 'web-1'],
    ['response', 'web-1'],
  ])
  const stream = await client.subscribeToEvents('user:deploy,query')
  const events = stream[Symbol.asyncIterator]()
  await client.sendUserEvent('other', new Uint8Array(0))
  await client.sendUserEvent('deploy', Buffer.from('v2'))
  expect((await events.next()).value).toMatchObject({ kind: 'user', name: 'deploy', ltime: 3 })
  let answered = ''
  const query: QueryEvent = {
    kind: 'query',
    name: 'q',
    payload: new Uint8Array(0),
    ltime: 9,
    id: 1,
    sourceNode: 'x',
    deadlineMs: systemClock.nowMs() + 60_000,
    respond: async payload => void (answered = Buffer.from(payload).toString()),
  }
  for (const listener of agent.listeners) listener(query)
  const asked = (await events.next()).value as RpcEventRecord
  await client.respond(asked.handle, Buffer.from('here'))
  expect(answered).toBe('here')
  await expect(client.respond(77, Buffer.from('x'))).rejects.toThrow('No pending queries matching ID')
  await stream.stop()
  expect(agent.listeners.size).toBe(0)
})

test('connecting throws a typed error if no agent responds, or if another program responds', async () => {
  await expect(connectRpc(loopback(1), { timeoutMs: 5000 })).rejects.toMatchObject({
    code: 'RPC_UNREACHABLE',
  })
  const other = createServer(socket =>
    socket.on('error', () => {}).end('HTTP/1.1 400 Bad Request\r\n\r\n'),
  )
  await new Promise<void>(resolve => void other.listen(0, '127.0.0.1', resolve))
  onTestFinished(() => void other.close())
  const { port } = other.address() as { port: number }
  await expect(connectRpc(loopback(port), { timeoutMs: 5000 })).rejects.toMatchObject({
    code: expect.stringMatching(/^RPC_(PROTOCOL|CLOSED)$/),
  })
})

test('invalid bytes close only the connection of the client that sent them', async () => {
  const { address } = await served()
  using client = await connectRpc(address, { timeoutMs: 5000 })
  const garbage = [Buffer.from('GET / HTTP/1.1\r\n\r\n'), Uint8Array.of(0xdd, 255, 255, 255, 255)]
  // Connect more clients than the server allows at once, to check that closed connections don't count
  // toward the limit.
  for (let count = 0; count < 300; count++) {
    await new Promise<void>(resolve => {
      const bytes = garbage[count % 2] ?? Uint8Array.of(0xc1)
      const socket = connect({ host: address.ip, port: address.port }, () => socket.write(bytes))
      socket.on('error', () => {}).on('close', () => resolve())
    })
  }
  expect((await client.members()).length).toBe(2)
})

realTest(
  'our client works with a real Serf agent: members, tags, events, queries and leave',
  { tags: 'system' },
  async () => {
    const bind = '127.0.0.1:23946'
    const rpc = loopback(23373)
    const args = [
      'agent',
      '-node=real',
      `-bind=${bind}`,
      `-rpc-addr=${formatAddress(rpc)}`,
      '-tag=role=web',
    ]
    const child = spawn('/usr/bin/serf', [...args, '-event-handler=query:load=echo 1.5'], {
      stdio: ['ignore', 'pipe', 'ignore'],
    })
    onTestFinished(() => void child.kill('SIGKILL'))
    const exited = new Promise<number | null>(resolve => child.on('exit', resolve))
    await new Promise<void>(resolve =>
      child.stdout.on('data', chunk => String(chunk).includes('Log data') && resolve()),
    )
    using client = await connectRpc(rpc, { timeoutMs: 5000 })
    expect(await client.members()).toMatchObject([
      { name: 'real', ip: '127.0.0.1', port: 23946, tags: { role: 'web' } },
    ])
    await client.updateTags({ dc: 'x' })
    expect((await client.stats())['tags']).toEqual({ role: 'web', dc: 'x' })
    const stream = await client.subscribeToEvents('user')
    await client.sendUserEvent('deploy', Buffer.from('v3'), false)
    const first = await stream[Symbol.asyncIterator]().next()
    expect(first.value).toMatchObject({ kind: 'user', name: 'deploy' })
    await stream.stop()
    const responses: string[] = []
    for await (const { kind, payload } of await client.query({
      name: 'load',
      wantAck: true,
      timeoutMs: 5_000,
    })) {
      responses.push(`${kind} ${Buffer.from(payload).toString()}`)
    }
    expect(responses.sort()).toEqual(['ack ', 'response 1.5\n'])
    await expect(client.join(['127.0.0.1:1'])).rejects.toMatchObject({ code: 'RPC_REFUSED' })
    await client.leave()
    expect(await exited).toBe(0)
  },
)
