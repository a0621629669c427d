import { expect, test } from 'vitest'
import type { Receipt, ServerStatistics } from '../../haproxy/index.ts'
import { TRAFFIC } from '../../../test/support/sample-facts.ts'
import { TrafficCounts } from './traffic-counts.ts'

const ADDRESS = '10.0.0.7:3000'
const statistics = (requests: number, errors5xx: number) =>
  ({
    backend: 'web',
    server: 'slot1',
    address: ADDRESS,
    traffic: { ...TRAFFIC, requests, errors5xx },
  }) as unknown as ServerStatistics
const receipt = (method: Receipt['method']) =>
  ({ method, changes: [{ address: ADDRESS, before: null }] }) as unknown as Receipt

test('errors of a version that is gone are not counted for the next one', () => {
  const counts = new TrafficCounts()
  expect(counts.sinceStart(statistics(90, 30)).traffic).toMatchObject({ requests: 90, errors5xx: 30 })
  counts.recordStarts(receipt('runtime'), [statistics(100, 40)])
  expect(counts.sinceStart(statistics(150, 41)).traffic).toMatchObject({ requests: 50, errors5xx: 1 })
  counts.recordStarts(receipt('reload'), [statistics(0, 0)])
  expect(counts.sinceStart(statistics(150, 2)).traffic).toMatchObject({ requests: 150, errors5xx: 2 })
})
