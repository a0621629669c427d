import { expect, test } from 'vitest'
import { silentLog } from '../../base/tools/index.ts'
import type { CommandEntry } from '../../base/event-log/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import { VirtualClock } from '../../../test/support/index.ts'
import { createRpcBackend } from './rpc.ts'

test('the event log records each RPC command that changes something, with its outcome but without secrets', async () => {
  const records: CommandEntry[] = []
  const responses = { error: '1/2 nodes reported failure' }
  const serf = {
    members: () => [],
    join: async () => ({ contacted: 1, errors: [] }),
    forceLeave: () => Promise.reject(new Error('no such member')),
    sendUserEvent: async () => undefined,
    runKeyOperation: async () => responses,
  } as unknown as Serf
  const config = { node: { name: 'web-1', isNamed: true, tags: {} }, event_handlers: [] }
  const backend = createRpcBackend(config, {
    clock: new VirtualClock(),
    log: silentLog,
    serf,
    eventLog: { append: entry => records.push(entry as CommandEntry) },
    tags: { set: async () => undefined },
    agent: { leave: async () => undefined, stopAfterLeave: async () => undefined },
  })
  backend.members()
  await backend.join(['10.0.0.1', '10.0.0.2'], { ignoreOldEvents: true })
  await expect(backend.forceLeave('web-9', true)).rejects.toThrow('no such member')
  await backend.userEvent('deploy', Buffer.from('password'), false)
  await backend.setTags({ role: 'web' })
  await backend.keys('list', '')
  expect(await backend.keys('install', 'c2VjcmV0')).toBe(responses)
  expect(records.map(({ command, outcome }) => [command, outcome])).toEqual([
    ['join 10.0.0.1 10.0.0.2', 'contacted 1 of 2'],
    ['force-leave -prune web-9', 'failed: no such member'],
    ['event deploy', 'done'],
    ['tags role=web', 'done'],
    ['keys -install', 'failed: 1/2 nodes reported failure'],
  ])
  expect(records.every(({ actor, tookMs }) => actor === 'over RPC' && tookMs === 0)).toBe(true)
})
