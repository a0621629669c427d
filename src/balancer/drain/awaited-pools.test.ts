import { expect, test } from 'vitest'
import { recordTags } from '../../../test/simulator/record-tags.ts'
import { withoutRefusedServices } from '../../cluster/tags/index.ts'
import type { SerfMember } from '../../gossip/serf/index.ts'
import { AwaitedPools } from './awaited-pools.ts'

const host = {
  status: 'alive',
  tags: recordTags({ coming: { web: true, invented: true } }),
} as SerfMember

test('a pool waits at most a minute for an announced server, and waits again the next time one is announced', () => {
  const pools = new AwaitedPools()
  const at = (nowMs: number, ...members: SerfMember[]) => pools.update(['web', 'api'], members, nowMs)
  expect([at(0, host), at(59_999, host), at(60_000, host)]).toEqual([['web'], ['web'], []])
  expect([at(61_000), at(62_000, host)]).toEqual([[], ['web']])
})

test('a pool waits another 10 s after a host stops announcing that a server is coming', () => {
  const pools = new AwaitedPools()
  pools.update(['web'], [host], 0)
  expect([9_999, 10_000].map(nowMs => pools.update(['web'], [], nowMs))).toEqual([['web'], []])
})

test('a pool does not wait for a failed host, or for a host that is not allowed to serve it', () => {
  const members = [{ ...host, status: 'failed' as const }, withoutRefusedServices(host, () => true)]
  expect(new AwaitedPools().update(['web'], members, 0)).toEqual([])
})
