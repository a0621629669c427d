import type { LogRecord } from '../../src/logs/index.ts'

/** A line of service `web` on host `n1`. */
export function logRecord(text: string, more: Partial<LogRecord> = {}): LogRecord {
  const where = { id: 'n1/web/g/0', host: 'n1', dataset: 'service', service: 'web', offset: 0 } as const
  return { ...where, atMs: Date.parse('2026-12-26T10:00:00.123Z'), text, ...more }
}
