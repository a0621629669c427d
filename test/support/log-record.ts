import type { LogRecord } from '../../src/host/logs/index.ts'

/** The last millisecond of a day. */
const AT_MS = Date.parse('2026-11-21T23:59:59.999Z')

/** Returns a log record from the service `web` on the host `n1`. */
export function logRecord(text: string, more: Partial<LogRecord> = {}): LogRecord {
  const where = { id: 'n1/web/g/0', host: 'n1', dataset: 'service', service: 'web', offset: 0 } as const
  return { ...where, atMs: Date.parse('2026-12-26T10:00:00.123Z'), text, ...more }
}

/** Returns records with the texts `line 0`, `line 1` and so on. */
export function numberedRecords(count: number): LogRecord[] {
  return Array.from({ length: count }, (_, offset) =>
    logRecord(`line ${offset}`, { id: `n1/web/g/${offset}`, atMs: AT_MS, offset }),
  )
}

export const REQUEST_RECORD: LogRecord = {
  id: 'lb/access/g/0',
  atMs: AT_MS,
  text: '10.0.0.9 POST /pay 502 3 ms web/web-3 SH',
  severity: 4,
  host: 'lb',
  dataset: 'access',
  service: 'haproxy',
  offset: 0,
  request: {
    id: 'request-7',
    client: '10.0.0.9',
    host: 'shop.example.org',
    method: 'POST',
    path: '/pay',
    status: 502,
    ms: 3,
    pool: 'web',
    server: 'web-3',
    address: '10.0.0.3:3000',
    ending: 'SH',
  },
}
