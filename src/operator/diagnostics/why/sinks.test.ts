import { expect, test } from 'vitest'
import { VirtualClock } from '../../../../test/simulator/virtual-clock.ts'
import type { SinkStatus } from '../../../host/logs/index.ts'
import type { SerfMember } from '../../../gossip/serf/index.ts'
import { toSentence } from '../alerts/to-sentence.ts'
import { SinkMonitor } from './sinks.ts'

const WELL: SinkStatus = {
  sink: 'otlp',
  target: 'https://logs.test/v1/logs?key=secret',
  behindBytes: 0,
  behindMs: 0,
  shippedRecords: 7,
  lostBytes: 0,
}

/**
 * Creates the `SinkMonitor` of the load balancer `lb`, whose log sinks are `own`. The host `web-2`
 * reported the sinks in `other`.
 */
function watchOf(own: SinkStatus[], other: readonly SinkStatus[] = []) {
  const clock = new VirtualClock()
  const serf = { local: () => ({ name: 'lb' }) as SerfMember }
  const others = { lastResponses: () => new Map([['web-2', { sinks: other } as never]]) }
  const watch = new SinkMonitor({ serf, others, clock, own: () => own })
  return { watch, clock, codes: () => watch.alerts().map(({ code }) => code) }
}

const failing = (forMs: number) => ({ failure: { problem: 'it says 401', forMs } })
const rejected = (agoMs: number) => ({ rejected: { records: 2, reason: 'too old', agoMs } })

test.each<[string, Partial<SinkStatus>, string[]]>([
  ['fails briefly', { ...failing(20_000), behindBytes: 9, behindMs: 20_000 }, []],
  ['keeps failing', { ...failing(90_000), behindBytes: 9, behindMs: 90_000 }, ['sink-fails']],
  ['has never worked', { ...failing(5_000), shippedRecords: 0 }, ['sink-fails']],
  ['is slow', { behindBytes: 9, behindMs: 90_000 }, ['sink-behind']],
  ['rejects records', rejected(0), ['sink-rejects']],
  ['rejected records long ago', rejected(4_000_000), []],
])('a log sink that %s raises the expected alerts', (_title, changes, codes) => {
  expect(watchOf([{ ...WELL, ...changes }]).codes()).toEqual(codes)
})

test('lost lines raise an alert for an hour, and stay in the status', () => {
  const own = [{ ...WELL, lostBytes: 3 * 2 ** 20 }]
  const { watch, clock, codes } = watchOf(own)
  expect(watch.alerts().map(toSentence)[0]).toContain('log.ship.otlp on lb lost lines (3 MiB)')
  clock.advance(3_600_000)
  expect(watch.reports()).toMatchObject([
    { needsLook: false, note: 'up to date; 3 MiB lost', target: 'https://logs.test/v1/logs' },
  ])
  own[0] = { ...WELL, lostBytes: 4 * 2 ** 20 }
  expect(codes()).toEqual(['sink-lost'])
})

test('a load balancer raises one alert per log sink, which covers all hosts', () => {
  const words = '\u001b[31m€"'.repeat(100)
  const other = ['otlp', 'elasticsearch', 'syslog', 'file'].map(sink => ({
    ...WELL,
    sink,
    failure: { problem: words, forMs: 60_000 },
    rejected: { records: 1, reason: words, agoMs: 4_000_000 },
  }))
  const { watch } = watchOf([{ ...WELL, ...failing(60_000) }], other)
  const sentences = watch.alerts().map(toSentence)
  expect(sentences).toHaveLength(4)
  expect(sentences[0]).toContain('log.ship.otlp on lb and web-2 has been failing for 1 m: it says 401.')
  expect([...sentences, ...watch.reports().map(({ note }) => note)].join()).not.toContain('\u001b')
})

test('a log that was truncated raises an alert, even though the size of the loss is unknown', () => {
  const { watch } = watchOf([{ ...WELL, gapsWithoutSize: 1 }])
  expect(watch.alerts().map(toSentence)).toEqual([expect.stringContaining('may be missing lines')])
  expect(watch.reports()).toMatchObject([{ note: 'up to date; lines may be lost' }])
})
