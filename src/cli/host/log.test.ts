import { PassThrough } from 'node:stream'
import { expect, test } from 'vitest'
import { createLog } from './log.ts'

function logged(format: 'text' | 'json') {
  const out = new PassThrough()
  const log = createLog({ level: 'info', format }, out)
  return { log, printed: () => String(out.read(out.readableLength) ?? '') }
}

test('the log keeps recent lines of all levels in Serf’s format, regardless of the printed level and format', () => {
  for (const format of ['text', 'json'] as const) {
    const { log, printed } = logged(format)
    log.child({ component: 'serf' }).debug({ member: 'a' }, 'explained')
    log.warn({}, 'healed')
    expect(log.lines.recent()).toEqual([
      expect.stringMatching(/^\d{4}\/\d\d\/\d\d [\d:]{8} \[DEBUG\] serf: explained member=a$/),
      expect.stringMatching(/ \[WARN\] agent: healed$/),
    ])
    expect(printed()).toMatch(
      format === 'text' ? /^\S+ \S+ \[WARN\] agent: healed\n$/ : /^\{"level":40,.*"msg":"healed"\}\n$/,
    )
  }
})

test('the log keeps at most 512 lines and one megabyte', () => {
  const { log } = logged('text')
  for (let i = 0; i < 600; i++) log.info({ i }, 'counted')
  expect(log.lines.recent()).toHaveLength(512)
  expect(log.lines.recent()[0]).toMatch(/i=88$/)
  for (let i = 0; i < 20; i++) log.info({ long: 'x'.repeat(100_000) }, 'long')
  expect(log.lines.recent().join('').length).toBeLessThan(1024 * 1024)
})

test('a listener gets each line once, until it is removed', () => {
  const { log } = logged('text')
  const heard: string[] = []
  const end = log.lines.onLine(line => heard.push(line))
  log.debug({}, 'one')
  end()
  log.debug({}, 'two')
  expect(heard).toEqual([expect.stringMatching(/\[DEBUG\] agent: one$/)])
})

test('a flood of warnings is rate-limited, while errors and the output of services are still printed', {
  tags: 'slow',
}, () => {
  const { log, printed } = logged('json')
  let bytes = 0
  for (let i = 0; i < 2_000; i++) {
    log.warn({ member: 'x'.repeat(10_000) }, 'refused')
    bytes += printed().length
  }
  expect(bytes).toBeLessThan(5 * 2 ** 20)
  log.error({}, 'broken')
  log.child({ service: 'web' }).info({}, 'hello')
  expect(printed()).toMatch(/broken.*\n.*hello/)
})
