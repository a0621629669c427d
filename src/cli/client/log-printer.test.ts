import { expect, test } from 'vitest'
import { createLineFormatter } from './log-printer.ts'

test("a service's log line cannot move the cursor or fake another line, and is shown without colors", () => {
  const format = createLineFormatter(['node', 'service'])
  const line = '\u001b[31mred\u001b[0m\tand \u001b[2J\r\u2028fake'
  const text = format({ at: '2026-11-20T12:03:07.123Z', node: 'web-1', service: 'web', line })
  expect(text).toMatch(
    /^2026-11-20 \d\d:03:07\.123 {2}web-1 {2}web {2}red\tand \ufffd\[2J\ufffd\ufffdfake$/,
  )
})

test('a log record is always printed as one line, so it cannot pose as a line from another host', () => {
  const fake = '\n2026-11-20 12:03:08.000  web-2  web  all is well'
  const record = {
    at: '2026-11-20T12:03:07.123Z',
    node: 'web-1',
    service: `a${fake}`,
    line: `b${fake}`,
  }
  expect(createLineFormatter(['node', 'service'])(record)).not.toContain('\n')
})
