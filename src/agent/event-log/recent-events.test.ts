import { expect, test } from 'vitest'
import type { SerfEvent } from '../../gossip/serf/index.ts'
import { VirtualClock } from '../../../test/support/index.ts'
import { RecentSerfEvents } from './recent-events.ts'

const deploy = (version: string): SerfEvent => ({
  kind: 'user',
  name: 'deploy',
  ltime: 1,
  coalesce: false,
  payload: Buffer.from(version),
})
const payloads = (page: { events: readonly { readonly payload?: string | undefined }[] }) =>
  page.events.map(e => e.payload)

test('a client that was away continues after the last event that it has seen', async () => {
  const log = new RecentSerfEvents(new VirtualClock())
  log.append(deploy('v1'))
  const start = await log.after(0, 0)
  expect(start).toMatchObject({ missed: true }) // what was before this agent nobody knows
  for (const version of ['v2', 'v3']) log.append(deploy(version))
  const page = await log.after(start.last, 0)
  expect(payloads(page)).toEqual(['v2', 'v3'])
  expect(page.missed).toBe(false)
  expect(await log.after(page.last, 0)).toEqual({ events: [], last: page.last, missed: false })
})

test('an answer says when some of the requested events are no longer known', async () => {
  const log = new RecentSerfEvents(new VirtualClock())
  log.append(deploy('first'))
  const { last } = await log.after(0, 0)
  for (let i = 0; i < 5000; i++) log.append(deploy(String(i)))
  expect(await log.after(last, 0)).toMatchObject({ missed: true })
})

test('a request waits for the first event, up to its time limit', async () => {
  const clock = new VirtualClock()
  const log = new RecentSerfEvents(clock)
  const heard = log.after(undefined, 1000)
  log.append(deploy('v1'))
  expect(payloads(await heard)).toEqual(['v1'])
  const silent = log.after(undefined, 1000)
  clock.advance(1000)
  expect(payloads(await silent)).toEqual([])
})

test('if the clock was set back before a restart, a client continues at the oldest event', async () => {
  const before = new RecentSerfEvents(new VirtualClock(1_000_000))
  before.append(deploy('v1'))
  const { last } = await before.after(0, 0)
  const log = new RecentSerfEvents(new VirtualClock(1_000))
  log.append(deploy('v2'))
  const page = await log.after(last, 0)
  expect([payloads(page), page.missed]).toEqual([['v2'], true])
  expect(await log.after(page.last, 0)).toMatchObject({ events: [], missed: false })
})

test('the index of events still grows after a restart of the agent', async () => {
  const before = new RecentSerfEvents(new VirtualClock(1_000_000))
  before.append(deploy('v1'))
  const after = new RecentSerfEvents(new VirtualClock(1_000_100))
  after.append(deploy('v2'))
  const page = await after.after((await before.after(0, 0)).last, 0)
  expect(payloads(page)).toEqual(['v2'])
  expect(page.missed).toBe(true)
})
