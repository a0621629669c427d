import {
  appendFileSync,
  existsSync,
  mkdtempSync,
  rmSync,
  statSync,
  truncateSync,
  utimesSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import * as fc from 'fast-check'
import { afterEach, beforeEach, expect, onTestFinished, test } from 'vitest'
import { until } from '../../../../test/harness/wait.ts'
import { type LogFields, silentLog, systemClock } from '../../../base/tools/index.ts'
import { LogTail } from './log-tail.ts'
import { deleteOldLogs, type ServiceLogPage, type LogQuery, readLogs } from './logs.ts'

let directory: string
let tails: LogTail[]

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'muster-logs-'))
  tails = []
})

afterEach(() => {
  for (const tail of tails) tail.close()
  rmSync(directory, { recursive: true, force: true })
})

const pathOf = (log: string) => join(directory, `${log}.log`)

/**
 * Follows a log as the agent does. Tests call `readRemainingLines` on the result to read everything that has been
 * written so far.
 */
function tailOf(log: string, maxBytes = 2 ** 24): LogTail {
  const tail = new LogTail(
    pathOf(log),
    maxBytes,
    { clock: systemClock, log: silentLog },
    () => undefined,
  )
  tails.push(tail)
  return tail
}

const read = (query: Partial<LogQuery> = {}): ServiceLogPage =>
  readLogs(directory, { isWanted: () => true, ...query })
const textsOf = ({ lines }: ServiceLogPage) => lines.map(({ text }) => text)

/**
 * Returns the lines of `first` and of all the pages after it, as a client that follows the log would
 * read them.
 */
function readAll(first: ServiceLogPage): string[] {
  const texts = textsOf(first)
  for (let page = first; page.more; texts.push(...textsOf(page))) page = read({ after: page.next })
  return texts
}

test('a client that reads page by page gets each line once, no matter when services and agents restart', async () => {
  const event = fc.oneof(
    { weight: 5, arbitrary: fc.string({ unit: 'grapheme', maxLength: 20 }).map(text => `${text}\n`) },
    fc.constantFrom('half a line', `${'é'.repeat(20_000)}\n`, 'agent', 'service', 'read'),
  )
  await fc.assert(
    fc.property(fc.array(event, { maxLength: 30 }), events => {
      rmSync(directory, { recursive: true })
      directory = mkdtempSync(join(tmpdir(), 'muster-logs-'))
      let tail = tailOf('web')
      let page = read()
      let written = ''
      const found: string[] = []
      const follow = () => {
        page = read({ after: page.next })
        found.push(...readAll(page))
      }
      for (const each of events) {
        if (each === 'agent') {
          tail.close()
          tail = tailOf('web')
        } else if (each === 'service') {
          tail.readRemainingLines()
          // The service's exit completes its unfinished line.
          if (!written.endsWith('\n') && written !== '') written += '\n'
        } else if (each === 'read') follow()
        else {
          appendFileSync(pathOf('web'), each)
          written += each
        }
      }
      tail.readRemainingLines()
      follow()
      expect(found.join('')).toBe(written.replaceAll(/\r?\n/g, ''))
    }),
    { numRuns: 60 },
  )
})

test('lines from several services are returned in time order, and can be limited to the newest ones', () => {
  const [web, api, second] = ['web', 'api', 'web.b'].map(log => tailOf(log))
  const times = [
    ['web', 'w1', web],
    ['api', 'a1', api],
    ['web.b', 'w2', second],
    ['api', 'a2', api],
  ] as const
  for (const [index, [log, line, tail]] of times.entries()) {
    appendFileSync(pathOf(log), `${line}\n`)
    // The agent uses the file's modification time as the time of the line.
    utimesSync(pathOf(log), 1_000, 1_000 + index)
    tail?.readRemainingLines()
  }
  expect(textsOf(read())).toEqual(['w1', 'a1', 'w2', 'a2'])
  expect(textsOf(read({ last: 3 }))).toEqual(['a1', 'w2', 'a2'])
  expect(textsOf(read({ last: 0 }))).toEqual([])
  expect(textsOf(read({ sinceMs: 1_002_000 }))).toEqual(['w2', 'a2'])
  expect(textsOf(read({ sinceMs: 1_002_000, last: 1 }))).toEqual(['a2'])
  const webPage = read({ isWanted: service => service === 'web' })
  expect(webPage.lines.map(({ service, text }) => [service, text])).toEqual([
    ['web', 'w1'],
    ['web', 'w2'],
  ])
})

/**
 * Writes far more than the log's maximum size, and checks that a client that follows the log misses
 * nothing.
 * @returns the lines that remain in the log
 */
async function overfill(): Promise<string[]> {
  const maxBytes = 2 ** 18
  const tail = tailOf('web', maxBytes)
  let page = read()
  const followed: string[] = []
  for (let number = 0; number < 10_000; number++) {
    appendFileSync(pathOf('web'), `line ${number} ${'x'.repeat(90)}\n`)
    if (number % 100 !== 99) continue
    tail.readRemainingLines()
    page = read({ after: page.next })
    followed.push(...readAll(page))
    // Yield to the event loop, so that the tail learns that space was freed.
    await new Promise(resolve => setImmediate(resolve))
  }
  expect(followed.map(text => text.split(' ')[1])).toEqual(followed.map((_, index) => String(index)))
  expect(followed).toHaveLength(10_000)
  const isSmall = () => statSync(pathOf('web')).blocks * 512 <= maxBytes
  while (!isSmall()) await new Promise(resolve => setImmediate(resolve))
  const left = readAll(read())
  expect(left).toEqual(followed.slice(-left.length))
  return left
}

test('a service that makes its log 1 TiB long does not freeze the agent', () => {
  const tail = tailOf('web')
  appendFileSync(pathOf('web'), 'before\n')
  tail.readRemainingLines()
  truncateSync(pathOf('web'), 2 ** 40)
  appendFileSync(pathOf('web'), 'after\n')
  tail.readRemainingLines()
  expect(readAll(read())).toEqual(['before', 'after'])
})

test('a log that reaches its maximum size keeps its newest lines, and a client that follows it misses none', async () => {
  expect((await overfill()).length).toBeGreaterThan(500)
})

test('a log also keeps its newest lines if the file system cannot free parts of a file', async () => {
  const path = process.env['PATH']
  onTestFinished(() => {
    process.env['PATH'] = path
  })
  process.env['PATH'] = '/nowhere' // This makes `fallocate` fail.
  expect((await overfill()).length).toBeGreaterThan(500)
})

test('new lines are shown after someone empties the log file', () => {
  const tail = tailOf('web')
  appendFileSync(pathOf('web'), 'one\ntwo\n')
  tail.readRemainingLines()
  const { next } = read()
  truncateSync(pathOf('web'))
  tail.readRemainingLines()
  appendFileSync(pathOf('web'), '3\n')
  tail.readRemainingLines()
  expect(textsOf(read({ after: next }))).toEqual(['3'])
  expect(textsOf(read())).toEqual(['3'])
})

test('the logs of removed services are deleted a week after their last line', () => {
  for (const log of ['web', 'old', 'new']) tailOf(log).readRemainingLines()
  const nowMs = Date.now()
  const weekAgo = nowMs / 1_000 - 8 * 24 * 3_600
  for (const log of ['web', 'old']) utimesSync(pathOf(log), weekAgo, weekAgo)
  deleteOldLogs(directory, service => service === 'web', nowMs)
  expect(['web', 'old', 'new'].filter(log => existsSync(pathOf(log)))).toEqual(['web', 'new'])
})

test('the exit of a service that wrote millions of lines does not block the agent, and its last line is reported', () => {
  const reported: string[] = []
  const tail = new LogTail(pathOf('web'), 2 ** 24, { clock: systemClock, log: silentLog }, line =>
    reported.push(line),
  )
  tails.push(tail)
  appendFileSync(pathOf('web'), `${'\n'.repeat(5_000_000)}last`)
  tail.readRemainingLines()
  expect(reported.at(-1)).toBe('last')
  expect(reported.length).toBeLessThan(300_000)
})

test('a service that writes faster than the agent can copy its lines does not fill the disk', {
  tags: 'slow',
}, async () => {
  appendFileSync(pathOf('web'), `${'x'.repeat(99)}\n`.repeat(500_000))
  let copiedCount = 0
  const deps = { clock: systemClock, log: silentLog }
  tails.push(
    new LogTail(pathOf('web'), 2 ** 24, deps, () => {
      copiedCount++
    }),
  )
  await until(() => read({ last: 0 }).next.get('web') === 50_000_000)
  expect(copiedCount).toBeLessThan(340_000)
  await until(() => statSync(pathOf('web')).blocks * 512 <= 2 ** 24)
})

test('the agent skips and counts a flood of output, but the lines stay intact in the log', async () => {
  const line = `${'x'.repeat(99)}\n`
  appendFileSync(pathOf('web'), line.repeat(100_000))
  let bytes = 0
  const log = { ...silentLog, warn: (fields: LogFields) => void (bytes += Number(fields['bytes'])) }
  let reportedCount = 0
  tails.push(
    new LogTail(pathOf('web'), 2 ** 25, { clock: systemClock, log }, () => {
      reportedCount++
    }),
  )
  await until(() => read({ last: 0 }).next.get('web') === 10_000_000)
  expect(reportedCount).toBeLessThan(1_000)
  expect(bytes + reportedCount * line.length).toBe(10_000_000)
  expect(readAll(read()).filter(text => text.length === 99)).toHaveLength(100_000)
})
