import { expect, onTestFinished, test, vi } from 'vitest'
import { silentLog, systemClock } from '../../../../base/tools/index.ts'
import type { MemberEventKind, SerfEvent } from '../../events.ts'
import type { MemberStatus, SerfMember } from '../../member.ts'
import type { RpcBackend } from '../../rpc/backend.ts'
import { startRpcServer } from '../../rpc/drivers/server.ts'
import { startRemoteSerf } from './remote-serf.ts'

const deps = { clock: systemClock, log: silentLog }
const LIMIT = { timeout: 20_000, interval: 10 }

function member(name: string, status: MemberStatus, tags: Record<string, string> = {}): SerfMember {
  const versions = {
    protocolMin: 1,
    protocolMax: 5,
    protocolCur: 2,
    delegateMin: 2,
    delegateMax: 5,
    delegateCur: 5,
  }
  const address = { addr: Uint8Array.of(10, 0, 0, 7), ip: '10.0.0.7', port: 7946 }
  return { name, ...address, tags, status, ...versions, statusLTime: 0, goneAtMs: 0 }
}

/** A Serf agent in memory, with the members `self` and `other`. */
async function agent(port = 0, status: MemberStatus = 'alive') {
  let tags: Record<string, string> = { role: 'web' }
  let others = [member('other', status)]
  const listeners = new Set<(event: SerfEvent) => void>()
  const done = async () => {}
  const backend: RpcBackend = {
    members: () => [member('self', 'alive', tags), ...others],
    tags: () => tags,
    leave: done,
    forceLeave: done,
    join: async () => ({ contacted: 0, errors: [] }),
    coordinate: () => undefined,
    stats: () => ({ agent: { name: 'self' }, serf: {} }),
    setTags: async next => void (tags = next),
    userEvent: async (name, payload, coalesce) =>
      listeners.forEach(listener => listener({ kind: 'user', name, payload, ltime: 1, coalesce })),
    onEvent: listener => {
      listeners.add(listener)
      return () => void listeners.delete(listener)
    },
    query: () => Promise.reject(new Error('this agent has no queries')),
    keys: () => Promise.reject(new Error('this agent has no keys')),
  }
  const server = await startRpcServer({ bind: { ip: '127.0.0.1', port } }, { ...deps, backend })
  onTestFinished(() => server.stop())
  const change = (next: MemberStatus, kind: MemberEventKind) => {
    const members = [member('other', next)]
    others = kind === 'member-reap' ? [] : members
    for (const listener of listeners) listener({ kind, members })
  }
  return { rpc: server.address, stop: () => server.stop(), tags: () => tags, change }
}

test("tags are set beside the agent's own, and again after a restart of the agent", async () => {
  const first = await agent()
  const serf = await startRemoteSerf({ rpc: first.rpc, tags: { a: '1' } }, deps)
  onTestFinished(() => serf.stop())
  expect([serf.local().name, first.tags()]).toEqual(['self', { role: 'web', a: '1' }])
  await serf.setTags({ b: '2' })
  await vi.waitFor(() => expect(serf.tags()).toEqual({ role: 'web', b: '2' }), LIMIT)
  await first.stop()
  await vi.waitFor(() => expect(serf.alerts()).toMatchObject([{ code: 'serf-silent' }]), LIMIT)
  const second = await agent(first.rpc.port)
  await vi.waitFor(() => expect(second.tags()).toEqual({ role: 'web', b: '2' }), LIMIT)
})

test('listeners get each change of a member once, also a change while the agent did not answer', async () => {
  const first = await agent()
  const serf = await startRemoteSerf({ rpc: first.rpc, tags: {} }, deps)
  onTestFinished(() => serf.stop())
  const kinds: string[] = []
  serf.onEvent(event => kinds.push(event.kind))
  first.change('failed', 'member-failed')
  first.change('failed', 'member-failed')
  first.change('alive', 'member-join')
  await vi.waitFor(() => expect(kinds).toEqual(['member-failed', 'member-join']), LIMIT)
  await first.stop()
  await agent(first.rpc.port, 'left')
  await vi.waitFor(() => expect(kinds).toEqual(['member-failed', 'member-join', 'member-leave']), LIMIT)
  expect(serf.members().map(({ status }) => status)).toEqual(['alive', 'left'])
})

test('listeners get a reap once, even if its event arrives after the member list', async () => {
  const first = await agent()
  const serf = await startRemoteSerf({ rpc: first.rpc, tags: {} }, deps)
  onTestFinished(() => serf.stop())
  const kinds: string[] = []
  serf.onEvent(event => kinds.push(event.kind))
  await first.stop()
  const second = await agent(first.rpc.port)
  second.change('left', 'member-reap') // before `serf` is connected again
  await vi.waitFor(() => expect(kinds).toEqual(['member-reap']), LIMIT)
  second.change('left', 'member-reap')
  second.change('alive', 'member-join')
  await vi.waitFor(() => expect(kinds).toContain('member-join'), LIMIT)
  expect(kinds).toEqual(['member-reap', 'member-join'])
})

test('the start fails if the agent has another name than expected', async () => {
  const { rpc } = await agent()
  const start = startRemoteSerf({ rpc, name: 'web-1', tags: {} }, deps)
  await expect(start).rejects.toMatchObject({ code: 'SERF_AGENT_NAME' })
})
