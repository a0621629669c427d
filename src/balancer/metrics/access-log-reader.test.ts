import { expect, test } from 'vitest'
import type { AccessRecord } from '../haproxy/index.ts'
import { ACCESS_LOG, type ServiceLogPage, type LogQuery } from '../../host/logs/index.ts'
import { AccessLogReader } from './access-log-reader.ts'

const LINE_BYTES = 128

/** Reads one second of an access log with 10,000 requests, of which every fourth has the status 502. */
function readSecond(hasFailures: boolean) {
  let end = 0
  let readLines = 0
  let parsedLines = 0
  const readLogs = ({ after }: LogQuery): ServiceLogPage => {
    const first = Math.floor((after?.get(ACCESS_LOG) ?? end) / LINE_BYTES)
    const count = Math.min(2_000, end / LINE_BYTES - first)
    const textAt = (index: number) => `1 10.0.0.9 GET ${index % 4 === 0 ? 502 : 200} 3 -- web`
    const lines = Array.from({ length: count }, (_, index) => ({ text: textAt(first + index) }))
    const next = (first + count) * LINE_BYTES
    readLines += count
    return { lines: lines as never, next: new Map([[ACCESS_LOG, next]]), more: next < end }
  }
  const readAccessLine = () => ({ atMs: parsedLines++ }) as AccessRecord
  const reader = new AccessLogReader(
    { readLogs },
    { writesAccessLog: () => true, parseAccessLine: readAccessLine },
  )
  end = 10_000 * LINE_BYTES
  const { all, errors } = reader.read(hasFailures) ?? {}
  const [requests, failed] = [all, errors].map(sample =>
    Math.round((sample?.requests.length ?? 0) * (sample?.weight ?? 0)),
  )
  return { requests, failed, readLines, parsedLines }
}

test('at 10,000 requests per second, only a sample of the access log is read, and it is weighted to represent all requests', () => {
  const calm = readSecond(false)
  expect(calm.requests).toBeCloseTo(10_000, -2)
  expect(calm.readLines).toBeLessThan(1_000)
  expect(readSecond(true)).toMatchObject({ requests: 10_000, failed: 2_500, parsedLines: 1_000 })
})
