import {
  appendFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  truncateSync,
  utimesSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { until } from '../../../../../test/harness/wait.ts'
import { silentLog, systemClock, systemRandom } from '../../../../base/tools/index.ts'
import { openEventLog } from '../../../../base/event-log/index.ts'
import { LogReader } from '../../drivers/log-reader.ts'
import { LogTail } from '../../drivers/log-tail.ts'
import { deleteOldLogs, readLogs } from '../../drivers/logs.ts'
import { ship } from '../../schema.ts'
import type { HostLogs } from '../host-logs.ts'
import { parsePositions } from '../positions.ts'
import type { ShippingSettings } from '../sinks.ts'
import { AllLogs } from './all-logs.ts'
import { LogFiles } from './log-files.ts'
import { Shipper } from './shipper.ts'

const deps = { clock: systemClock, random: systemRandom, log: silentLog }
const LAST_LINES = { msMax: 100_000, hurry: new AbortController().signal }
const LOG_BYTES_MAX = 2 ** 16

interface Shipped {
  readonly message: string
  readonly event: { readonly id: string; readonly dataset: string }
  readonly muster?: { readonly lost_bytes: number }
}

/**
 * Creates a state directory with real service logs and a real event log, which are shipped to a file
 * sink.
 */
async function openHost() {
  const directory = mkdtempSync(join(tmpdir(), 'muster-shipping-'))
  const services = join(directory, 'services')
  const sinkPath = join(directory, 'all.json')
  mkdirSync(services)
  const eventLog = await openEventLog(
    { directory: join(directory, 'event-log'), maxBytes: 2 ** 20 },
    deps,
  )
  const logs: HostLogs = {
    node: 'n1',
    eventLog,
    parseLine: (_log, text) => ({ text }),
    describeEvent: ({ kind }) => kind,
  }
  const tails = new Map<string, LogTail>()
  let shipper: Shipper | undefined
  const closeTails = () => {
    for (const tail of tails.values()) tail.close()
    tails.clear()
  }
  onTestFinished(async () => {
    closeTails()
    await shipper?.stop()
    await eventLog.close()
    rmSync(directory, { recursive: true, force: true })
  })
  const pathOf = (log: string) => join(services, `${log}.log`)
  const shipped = (): Shipped[] =>
    existsSync(sinkPath)
      ? readFileSync(sinkPath, 'utf8')
          .split('\n')
          .slice(0, -1)
          .map(line => JSON.parse(line))
      : []
  return {
    directory,
    services,
    eventLog,
    pathOf,
    shipped,
    texts: () => shipped().map(({ message }) => message),
    source: (wallMs = Date.now) =>
      new AllLogs(new LogFiles(directory), logs, { ...deps, clock: { ...systemClock, wallMs } }),
    /**
     * Simulates starting or restarting the agent. Nothing is shipped to the sink until `shipAll` is
     * called.
     */
    async startAgent(ship_max_bytes = 2 ** 28, sinks: Partial<ShippingSettings> = {}) {
      closeTails()
      await shipper?.stop()
      shipper = new Shipper(directory, deps)
      await shipper.configure({ ship: ship.parse({ file: sinkPath }), ship_max_bytes, ...sinks })
      return shipper
    },
    async shipAll() {
      await shipper?.start(logs)
      await shipper?.stop(LAST_LINES)
    },
    write(log: string, output: string | Buffer, atMs?: number) {
      // Pass `onLine` only if an agent was started. It makes the tail reserve disk space in the
      // background, which changes the file's modification time.
      const onLine = shipper && (() => undefined)
      const maxBytes = shipper ? LOG_BYTES_MAX : 2 ** 26
      const keptLines = shipper?.keptLines
      const tail = tails.get(log) ?? new LogTail(pathOf(log), maxBytes, { ...deps, keptLines }, onLine)
      tails.set(log, tail)
      appendFileSync(pathOf(log), output)
      if (atMs !== undefined) utimesSync(pathOf(log), atMs / 1_000, atMs / 1_000)
      tail.readRemainingLines()
    },
  }
}

/** Returns `count` numbered lines. Each line is 100 bytes long once its newline is added. */
const numbered = (from: number, count: number) =>
  Array.from({ length: count }, (_, index) => `line ${from + index} `.padEnd(99, 'x'))
const outputOf = (lines: readonly string[]) => `${lines.join('\n')}\n`

function beginOf(path: string): number {
  using reader = new LogReader(path)
  return reader.begin
}

test('a log keeps unshipped lines across an agent restart, and shrinks once the sink has them', async () => {
  const host = await openHost()
  const lines = numbered(0, 6_000)
  await host.startAgent()
  host.write('web', outputOf(lines.slice(0, 3_000)))
  await host.startAgent()
  host.write('web', outputOf(lines.slice(3_000)))
  await host.shipAll()
  expect(host.texts()).toEqual(lines)
  await until(() => statSync(host.pathOf('web')).blocks * 512 <= LOG_BYTES_MAX)
})

test('if the buffer is too small, the exact size of the gap is reported to the sink and in the status', async () => {
  const host = await openHost()
  const shipper = await host.startAgent(200_000)
  host.write('web', outputOf(numbered(0, 6_000)))
  await until(() => beginOf(host.pathOf('web')) >= 600_000 - 200_000)
  const lostBytes = beginOf(host.pathOf('web'))
  expect(lostBytes).toBeLessThan(500_000)
  await host.shipAll()
  const [gap, ...rest] = host.shipped()
  expect(gap).toMatchObject({ event: { dataset: 'muster.gap' }, muster: { lost_bytes: lostBytes } })
  expect(rest.map(({ message }) => message)).toEqual(numbered(0, 6_000).slice(lostBytes / 100))
  expect(shipper.status()).toMatchObject([{ sink: 'file', lostBytes, behindBytes: 0, behindMs: 0 }])
  const { lines } = readLogs(host.services, { isWanted: () => true, after: new Map([['web', 0]]) })
  expect(lines[0]?.text).toMatch(/^\(muster: \d+ bytes of this log were deleted/)
})

test('a log that was emptied and then grew beyond its old size is shipped in full, with new IDs', async () => {
  const host = await openHost()
  await host.startAgent()
  host.write('web', outputOf(numbered(0, 100)))
  await host.shipAll()
  await host.startAgent()
  host.write('web', 'lost\n')
  writeFileSync(host.pathOf('web'), outputOf(numbered(1_000, 150)).replaceAll('x', 'y'))
  host.write('web', '')
  await host.shipAll()
  const records = host.shipped()
  expect(records[100]?.event.dataset).toBe('muster.gap')
  expect(new Set(records.map(({ event }) => event.id)).size).toBe(251)
})

test('after a power failure truncated a log, new lines do not reuse the IDs of the lost lines', async () => {
  const host = await openHost()
  await host.startAgent()
  host.write('web', 'one\n')
  host.write('web', 'two\n')
  await host.shipAll()
  await host.startAgent()
  truncateSync(host.pathOf('web'), 4)
  truncateSync(`${host.pathOf('web')}.times`, 64)
  host.write('web', 'new\n')
  await host.shipAll()
  expect(host.texts().at(-1)).toBe('new')
  expect(new Set(host.shipped().map(({ event }) => event.id)).size).toBe(host.shipped().length)
})

test("a removed service's log is kept until it is shipped, or else the sink is told how many bytes were lost", async () => {
  const host = await openHost()
  const { keptLines } = await host.startAgent(15_000)
  host.write('older', outputOf(numbered(0, 100)))
  host.write('old', outputOf(numbered(0, 100)))
  const nextMonthMs = Date.now() + 30 * 24 * 3_600_000
  const cleanUp = () => deleteOldLogs(host.services, () => false, nextMonthMs, keptLines)
  cleanUp()
  await host.shipAll()
  expect(host.shipped().flatMap(({ muster }) => muster?.lost_bytes ?? [])).toEqual([10_000])
  expect(host.shipped()).toHaveLength(101)
  cleanUp()
  expect(['old', 'older'].filter(log => existsSync(host.pathOf(log)))).toEqual([])
})

test("lines that are 1 MB long, contain NUL bytes or aren't valid UTF-8 don't hide any other line", async () => {
  const host = await openHost()
  await host.startAgent()
  const zeros = '\0'.repeat(1_000_000)
  host.write('web', `first\n\0\0second\n${'é'.repeat(500_000)}\n`)
  host.write('web', Buffer.from([0xff, 0x41, 0x0a]))
  host.write('web', `${zeros}\nbetween\n${zeros}\nlast\n`)
  await host.shipAll()
  const lines = host.shipped().filter(({ event }) => event.dataset === 'muster.service')
  const texts = lines.map(({ message }) => message)
  expect(texts.filter(text => text.startsWith('é')).join('')).toBe('é'.repeat(500_000))
  const others = texts.filter(text => !/^é|^\0+$/.test(text))
  expect(others).toEqual(['first', '\0\0second', '\ufffdA', 'between', 'last'])
})

test('a stack trace that is written in parts becomes one record, and a restarted agent produces the same records', async () => {
  const host = await openHost()
  let wallMs = 10_000
  const source = host.source(() => wallMs)
  host.write('web', 'up\nError: no cart\n', wallMs)
  const first = await source.read('')
  host.write('web', '    at open (cart.js:1:2)\n', (wallMs += 200))
  expect((await source.read(first.next)).lines).toEqual([])
  wallMs += 3_000
  const second = await source.read(first.next)
  host.write('web', '    at late (cart.js:3:4)\n', wallMs)
  wallMs -= 3_600_000 // Setting the clock back must not delay any line.
  const lines = [...first.lines, ...second.lines, ...(await source.read(second.next)).lines]
  expect(lines.map(({ text }) => text)).toEqual([
    'up',
    'Error: no cart\n    at open (cart.js:1:2)',
    '    at late (cart.js:3:4)',
  ])
  expect((await host.source().read('')).lines).toEqual(lines)
})

test('a log with a large backlog delays no other log, and no batch ends in the middle of a stack trace', async () => {
  const host = await openHost()
  const trace = `Error\n${'    at open (cart.js:1:2)\n'.repeat(200)}`
  host.write('busy', trace.repeat(200), 1_000)
  const source = host.source()
  let page = await source.read('')
  const texts = page.lines.map(({ text }) => text)
  for (let count = 1; page.more; count++) {
    host.write('quiet', `${count}\n`, 2_000)
    page = await source.read(page.next)
    expect(page.lines.map(({ text }) => text)).toContain(String(count))
    texts.push(...page.lines.filter(({ service }) => service === 'busy').map(({ text }) => text))
  }
  expect(texts).toEqual(Array.from({ length: 200 }, () => trace.trimEnd()))
})

test('the event log is shipped once, and its events get new IDs if its directory was deleted', async () => {
  const host = await openHost()
  host.eventLog.append({ kind: 'command', actor: 'ann', command: 'apply', outcome: 'applied' })
  await host.eventLog.flush()
  const page = await host.source().read('')
  expect(page.lines).toMatchObject([{ dataset: 'history', text: 'command', offset: 1 }])
  expect((await host.source().read(page.next)).lines).toEqual([])
  rmSync(join(host.directory, 'event-log/generation'))
  const { lines } = await host.source().read(page.next)
  expect(lines.map(({ dataset }) => dataset)).toEqual(['gap', 'history'])
  expect(lines[1]?.id).not.toBe(page.lines[0]?.id)
})

test('a service cannot fake a gap by writing NUL bytes between its lines, or after them', async () => {
  const host = await openHost()
  const shipper = await host.startAgent()
  const zeros = '\0'.repeat(20_000)
  host.write('web', `first\n${zeros}second\n${zeros}`)
  await host.shipAll()
  expect(host.texts()).toEqual(['first', 'second'])
  expect(shipper.status()).toMatchObject([{ lostBytes: 0, behindBytes: 0 }])
})

test('lines that a full disk turned into a hole are reported as a gap, even though their timestamps remain', async () => {
  const host = await openHost()
  host.write('web', outputOf(numbered(0, 200)), 1_000)
  writeFileSync(host.pathOf('web'), Buffer.alloc(8_192), { flag: 'r+' })
  const { lines } = await host.source().read('')
  expect(lines.flatMap(({ lostBytes }) => lostBytes ?? [])).toEqual([8_192])
})

test('a sink that is only missing events from the event log counts as behind until it confirms the last batch', async () => {
  const host = await openHost()
  for (let count = 0; count < 1_500; count++)
    host.eventLog.append({ kind: 'command', actor: 'ann', command: 'apply', outcome: 'applied' })
  await host.eventLog.flush()
  const source = host.source(() => Date.now() + 120_000)
  let page = { next: '', more: true }
  while (page.more) {
    const confirmed = parsePositions(page.next)
    page = await source.read(page.next)
    expect(source.measureBacklog(confirmed).behindBytes).toBeGreaterThan(0)
    expect(source.measureBacklog(confirmed).behindMs).toBeGreaterThan(60_000)
    expect(source.measureBacklog(parsePositions(page.next)).behindBytes > 0).toBe(page.more)
  }
})

test('the copy of the access log has each new request once, even if logrotate moves the file and the agent restarts', async () => {
  const host = await openHost()
  const path = join(host.directory, 'site.log')
  const sinks = { ship: ship.parse({}), accessLog: { path } }
  host.write('access', 'before the setting\n')
  const { keptLines } = await host.startAgent(undefined, sinks)
  host.write('access', 'request 1\n')
  host.write('web', 'no request\n')
  host.eventLog.append({ kind: 'command', actor: 'ann', command: 'apply', outcome: 'applied' })
  await host.eventLog.flush()
  await host.shipAll()
  expect(keptLines(host.pathOf('web'), '')).toBeUndefined()
  expect(existsSync(join(host.directory, 'shipping/muster.agent.log'))).toBe(false)

  renameSync(path, `${path}.1`)
  writeFileSync(path, '2026-12-26T10:00:00.123Z half a li')
  host.write('access', 'request 2\n')
  await host.startAgent(undefined, sinks)
  await host.shipAll()
  expect(readFileSync(`${path}.1`, 'utf8')).toMatch(/^[\d-]{10}T[\d:.]{12}Z request 1\n$/)
  expect(readFileSync(path, 'utf8')).toMatch(/^[\d-]{10}T[\d:.]{12}Z request 2\n$/)
})

test('no line is shipped twice even if the position cannot be saved', async () => {
  const host = await openHost()
  mkdirSync(join(host.directory, 'shipping/file.position.new'), { recursive: true })
  await host.startAgent()
  host.write('web', 'once\n')
  await host.shipAll()
  expect(host.texts()).toEqual(['once'])
})

test('a replica has the same name in its logs and its records, even while a second instance is replacing it', async () => {
  const host = await openHost()
  for (const log of ['web', 'web.b', 'web.2', 'web.2.b']) host.write(log, `${log}\n`, 1_000)
  const { lines: records } = await host.source().read('')
  expect(
    Object.fromEntries(records.map(({ text, service, instance }) => [text, [service, instance]])),
  ).toEqual({
    web: ['web', undefined],
    'web.b': ['web', undefined],
    'web.2': ['web', 'web.2'],
    'web.2.b': ['web', 'web.2'],
  })
  const { lines } = readLogs(host.services, { isWanted: name => name === 'web.2' })
  expect(lines.map(({ text }) => text).sort()).toEqual(['web.2', 'web.2.b'])
})
