import {
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test, vi } from 'vitest'
import { type Clock, type Log, seededRandom, silentLog } from '../../tools/index.ts'
import { VirtualClock } from '../../../../test/support/index.ts'
import type { AgentEntry, EventLogEntry, RecordedReceipt, ReceiptChange } from '../records.ts'
import { type EventLog, type EventLogDeps, openEventLog } from './event-log.ts'
import { type EventLogConfig, openFile } from './segment-writer.ts'

const maxBytes = 64 * 1024 * 1024
let directory: string
let clock: VirtualClock
const opened: EventLog[] = []

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'event-log-'))
  clock = new VirtualClock()
})
afterEach(async () => {
  for (const eventLog of opened.splice(0)) await eventLog.close()
  rmSync(directory, { recursive: true, force: true })
})

async function eventLogIn(
  deps: Partial<EventLogDeps> = {},
  config: Partial<EventLogConfig> = {},
): Promise<EventLog> {
  const eventLog = await openEventLog(
    { directory, maxBytes, ...config },
    { clock, log: silentLog, ...deps },
  )
  opened.push(eventLog)
  return eventLog
}

const guard = (what: string): EventLogEntry => ({ kind: 'guard', guard: 'minimum', what })
const change = (
  server: string,
  state: string | null,
  address = `10.0.0.${server}:80`,
): ReceiptChange => ({
  pool: 'web',
  server: `web-${server}`,
  address,
  before: null,
  after: state === null ? null : { state, weight: 1 },
  reason: `now ${state}`,
})
const receipt = (...changes: ReceiptChange[]): EventLogEntry => ({ kind: 'receipt', ...bare, changes })
const bare: Omit<RecordedReceipt, 'changes'> = {
  id: 'r1',
  actor: 'muster',
  causes: [{ what: 'member-join', member: 'web-1', seenBy: 'lb' }],
  method: 'runtime',
  reasons: [],
  commands: ['set server'],
  tookMs: 3,
}
const whats = (page: { records: readonly object[] }) =>
  page.records.map(record => (record as { what?: string }).what)
const statesAt = async (eventLog: EventLog, ms: number) =>
  (await eventLog.poolsAt(ms))?.servers.map(({ server, state }) => `${server} ${state}`)

/** Returns a logger that collects its messages in `sentences`. */
function recordingLog(): { log: Log; sentences: string[] } {
  const sentences: string[] = []
  const say = (_: object, sentence: string) => void sentences.push(sentence)
  const log: Log = { error: say, warn: say, info: say, debug: say, child: () => log }
  return { log, sentences }
}

test('records survive a restart, and their indexes keep increasing', async () => {
  const before = await eventLogIn()
  const first = before.append(guard('one'))
  before.append(guard('two'))
  await before.close()
  const after = await eventLogIn()
  const third = after.append(guard('three'))
  const { records } = await after.read({})
  expect(whats({ records })).toEqual(['one', 'two', 'three'])
  expect(records.map(({ index }) => index)).toEqual([first, first + 1, third])
  expect(third).toBeGreaterThan(first + 1)
  expect(statSync(join(directory, readdirSync(directory)[0] as string)).mode & 0o777).toBe(0o600)
})

test('no records are lost when an agent is killed', async () => {
  const killed = await eventLogIn()
  killed.append(guard('one'))
  await killed.flush() // The log is neither closed nor synced.
  expect(whats(await (await eventLogIn()).read({}))).toEqual(['one'])
})

test('an event log that was truncated at any point keeps all complete records, and accepts new ones', async () => {
  const whole = await eventLogIn()
  for (let i = 0; i < 4; i++)
    whole.append(i % 2 === 0 ? guard(`event ${i}`) : receipt(change(String(i), 'ready')))
  await whole.close()
  const [name] = readdirSync(directory) as [string]
  const bytes = readFileSync(join(directory, name))
  const records = (await (await eventLogIn()).read({})).records
  const isNearLineEnd = (at: number) => bytes.subarray(Math.max(0, at - 2), at + 2).includes(10)
  for (let at = 0; at <= bytes.length; at++) {
    if (at % 20 !== 0 && !isNearLineEnd(at)) continue // Away from the line ends, all positions behave alike.
    writeFileSync(join(directory, name), bytes.subarray(0, at))
    const { log, sentences } = recordingLog()
    const cut = await openEventLog({ directory, maxBytes }, { clock, log })
    const isComplete = at === 0 || bytes[at - 1] === 10
    expect([at, sentences.some(sentence => sentence.includes('incomplete'))]).toEqual([at, !isComplete])
    cut.append(guard('next'))
    const page = await cut.read({})
    const lines = bytes.subarray(0, at).toString().split('\n').length - 1
    // The first line is the snapshot.
    expect(page.records.slice(0, -1)).toEqual(records.slice(0, Math.max(0, lines - 1)))
    expect(whats(page).at(-1)).toBe('next')
    expect(page.damaged).toBe(0)
    expect(new Set(page.records.map(({ index }) => index)).size).toBe(page.records.length)
    await cut.close()
    for (const other of readdirSync(directory)) if (other !== name) rmSync(join(directory, other))
  }
})

test('an event log with corrupted bytes loses only the records that contain them', async () => {
  const whole = await eventLogIn()
  for (let i = 0; i < 40; i++)
    whole.append(i % 3 === 0 ? receipt(change(String(i), 'ready')) : guard(`event ${i}`))
  await whole.close()
  const path = join(directory, readdirSync(directory)[0] as string)
  const bytes = readFileSync(path)
  const { records } = await (await eventLogIn()).read({})
  const random = seededRandom(7)
  for (let round = 0; round < 100; round++) {
    const damaged = Buffer.from(bytes)
    const at = random.below(damaged.length)
    damaged[at] = (damaged[at] as number) ^ (1 << random.below(8))
    writeFileSync(path, damaged)
    const eventLog = await openEventLog({ directory, maxBytes }, { clock, log: silentLog })
    const last = eventLog.append(guard('next'))
    const page = await eventLog.read({ limit: 1000 })
    const line = bytes.subarray(0, at).toString('latin1').split('\n').length - 1 // Line 0 is the snapshot.
    // A corrupted newline also damages the next line.
    const undamaged = records.filter((_, i) => i + 1 !== line && i !== line)
    expect(page.records).toEqual(expect.arrayContaining(undamaged))
    expect(page.records.at(-1)?.index).toBe(last)
    await eventLog.poolsAt(clock.wallMs())
    await eventLog.close()
  }
})

test('a directory with any content can be opened as an event log', async () => {
  const random = seededRandom(11)
  for (let round = 0; round < 60; round++) {
    const names = [
      '0000000000000001.events',
      '0000000000000900.events',
      '9999999999999999.events',
      'notes.txt',
    ]
    for (const name of names) writeFileSync(join(directory, name), random.bytes(random.below(3000)))
    const eventLog = await openEventLog({ directory, maxBytes }, { clock, log: silentLog })
    eventLog.append(receipt(change('1', 'ready')))
    expect((await eventLog.read({})).records).toHaveLength(1)
    expect(eventLog.problem).toBeUndefined()
    expect(await statesAt(eventLog, clock.wallMs())).toEqual(['web-1 ready'])
    await eventLog.close()
    for (const name of readdirSync(directory)) rmSync(join(directory, name))
  }
})

test('a line that is longer than any record is skipped without loading it into memory', async () => {
  const first = await eventLogIn()
  first.append(guard('one'))
  await first.close()
  const path = join(directory, readdirSync(directory)[0] as string)
  writeFileSync(
    path,
    Buffer.concat([readFileSync(path), Buffer.alloc(3 << 20, 'x'), Buffer.from('\n')]),
  )
  const eventLog = await eventLogIn()
  eventLog.append(guard('two'))
  const page = await eventLog.read({})
  expect([whats(page), page.damaged]).toEqual([['one', 'two'], 1])
})

test('the pools at a past time are rebuilt from the snapshot and the receipts after it', async () => {
  const eventLog = await eventLogIn()
  const start = clock.wallMs()
  clock.advance(1000)
  eventLog.append(receipt(change('1', 'ready'), change('2', 'ready')))
  clock.advance(1000)
  eventLog.append(receipt(change('2', 'drain')))
  clock.advance(1000)
  eventLog.append(receipt(change('2', null)))
  expect(await statesAt(eventLog, start)).toBeUndefined()
  expect(await statesAt(eventLog, start + 1000)).toEqual(['web-1 ready', 'web-2 ready'])
  expect(await statesAt(eventLog, start + 2999)).toEqual(['web-1 ready', 'web-2 drain'])
  expect(await statesAt(eventLog, start + 9999)).toEqual(['web-1 ready'])
  expect((await eventLog.poolsAt(start + 2500))?.servers[1]).toEqual({
    pool: 'web',
    server: 'web-2',
    address: '10.0.0.2:80',
    state: 'drain',
    weight: 1,
    since: start + 2000,
    reason: 'now drain',
  })
})

test("the pools at a past time include the results of HAProxy's health checks", async () => {
  const eventLog = await eventLogIn()
  eventLog.append(receipt(change('1', 'ready')))
  clock.advance(1000)
  const server = { pool: 'web', server: 'web-1', address: '10.0.0.1:80' }
  eventLog.append({ kind: 'check', ...server, before: 'ready', after: 'down', reason: 'refused' })
  expect(await statesAt(eventLog, clock.wallMs())).toEqual(['web-1 down'])
  expect(await statesAt(eventLog, clock.wallMs() - 1)).toEqual(['web-1 ready'])
  await eventLog.close()
  expect((await eventLogIn()).pools()).toMatchObject([{ state: 'down' }])
})

test('the event log stays below its size limit, drops the oldest records, and still knows the pools', async () => {
  const maxBytes = 1 << 20
  const eventLog = await eventLogIn({}, { maxBytes })
  eventLog.append(receipt(change('1', 'ready')))
  const sizes: number[] = []
  for (let i = 0; i < 9000; i++) {
    clock.advance(3_600_000) // Slow enough to stay within the quota for one kind of record.
    eventLog.append(guard(`${i} ${'x'.repeat(200)}`))
    if (i % 100 === 0) await eventLog.flush()
    if (i % 500 === 0) sizes.push(onDisk())
  }
  await eventLog.flush()
  expect(Math.max(...sizes)).toBeLessThanOrEqual(maxBytes)
  expect(await statesAt(eventLog, clock.wallMs())).toEqual(['web-1 ready'])
  const oldest = (await eventLog.read({ after: 0, limit: 1 })).records[0]
  expect(oldest?.index).toBeGreaterThan(1000)
  expect(eventLog.beginsAt).toBeLessThanOrEqual(oldest?.at as number)
  expect(await eventLog.poolsAt((eventLog.beginsAt as number) - 1)).toBeUndefined()
  await eventLog.close()
  const again = await eventLogIn({}, { maxBytes })
  expect(await statesAt(again, (eventLog.beginsAt as number) + 10)).toEqual(['web-1 ready'])
})

const onDisk = () =>
  readdirSync(directory).reduce((sum, name) => sum + statSync(join(directory, name)).size, 0)

test('a segment with a damaged snapshot is read together with the previous one', async () => {
  const eventLog = await eventLogIn({}, { maxBytes: 1 << 20 })
  eventLog.append(receipt(change('1', 'ready')))
  const filled = async () => {
    const segments = readdirSync(directory).length
    while (readdirSync(directory).length === segments) {
      clock.advance(3_600_000)
      eventLog.append(guard('x'.repeat(900)))
      await eventLog.flush()
    }
  }
  await filled()
  eventLog.append(receipt(change('2', 'ready')))
  await filled()
  await eventLog.close()
  const newest = join(directory, readdirSync(directory).sort().at(-1) as string)
  const bytes = readFileSync(newest)
  bytes[20] = 0
  writeFileSync(newest, bytes)
  const again = await eventLogIn({}, { maxBytes: 1 << 20 })
  expect(await again.poolsAt(clock.wallMs())).toMatchObject({ isComplete: true })
  expect(await statesAt(again, clock.wallMs())).toEqual(['web-1 ready', 'web-2 ready'])
  expect(again.pools().map(({ server }) => server)).toEqual(['web-1', 'web-2'])
})

test('a full disk is reported once, only the records from that period are lost, and writing resumes afterwards', async () => {
  let isFull = false
  const open: typeof openFile = async (path, isNew) => {
    const file = await openFile(path, isNew)
    const append = file.appendFile.bind(file)
    file.appendFile = async (data: string | Buffer) => {
      if (!isFull) return await append(data)
      await append(data.slice(0, data.length >> 1))
      throw Object.assign(new Error('ENOSPC: no space left on device, write'), { code: 'ENOSPC' })
    }
    return file
  }
  const { log, sentences } = recordingLog()
  const eventLog = await eventLogIn({ open, log })
  eventLog.append(receipt(change('1', 'ready')))
  await eventLog.flush()
  isFull = true
  for (const server of ['2', '3', '4']) {
    eventLog.append(receipt(change(server, 'ready')))
    await eventLog.flush()
    clock.advance(5_000)
    await eventLog.flush()
  }
  expect(eventLog.problem).toMatch(
    /cannot be written: ENOSPC: no space left on device, write; 3 records are missing/,
  )
  isFull = false
  clock.advance(5_000)
  await eventLog.flush()
  expect(eventLog.problem).toBeUndefined()
  eventLog.append(guard('back'))
  expect((await eventLog.read({})).records).toMatchObject([
    { kind: 'receipt' },
    { kind: 'agent', event: 'gap', missing: 3, reason: 'ENOSPC: no space left on device, write' },
    { kind: 'guard' },
  ])
  expect(sentences.filter(sentence => sentence.includes('cannot be written'))).toHaveLength(1)
  expect(await statesAt(eventLog, clock.wallMs())).toEqual([
    'web-1 ready',
    'web-2 ready',
    'web-3 ready',
    'web-4 ready',
  ])
})

test('a directory that cannot be created is reported, and is used as soon as it can be', async () => {
  const blocked = join(directory, 'state')
  writeFileSync(blocked, '')
  const eventLog = await eventLogIn({}, { directory: join(blocked, 'event-log') })
  expect(eventLog.problem).toMatch(/ENOTDIR|EEXIST/)
  eventLog.append(receipt(change('1', 'ready')))
  expect((await eventLog.read({})).records).toEqual([])
  rmSync(blocked)
  mkdirSync(blocked)
  clock.advance(5_000)
  expect((await eventLog.read({})).records).toMatchObject([{ event: 'gap', missing: 1 }])
  expect(await statesAt(eventLog, clock.wallMs())).toEqual(['web-1 ready'])
})

test("a hanging disk doesn't block callers, and memory use stays bounded", async () => {
  let release: () => void = () => undefined
  const hanging = new Promise<void>(resolve => (release = resolve))
  let isHanging = false
  const open: typeof openFile = async (path, isNew) => {
    const file = await openFile(path, isNew)
    const append = file.appendFile.bind(file)
    file.appendFile = async data => {
      if (isHanging) await hanging
      await append(data)
    }
    return file
  }
  const eventLog = await eventLogIn({ open })
  eventLog.append(guard('first'))
  await eventLog.flush()
  isHanging = true
  for (let i = 0; i < 6000; i++) eventLog.append(guard('x'.repeat(1000)))
  expect(eventLog.problem).toMatch(/faster than the disk/)
  const read = eventLog.read({})
  await vi.waitFor(async () => {
    clock.advance(1_000) // The time for which a read waits for the disk.
    expect(whats(await Promise.race([read, Promise.resolve({ records: [] })]))).toEqual(['first'])
  }, 60_000)
  isHanging = false
  release()
  await eventLog.flush()
  expect(eventLog.problem).toBeUndefined()
  const [gap] = (await eventLog.read({ kinds: ['agent'] })).records
  expect(gap).toMatchObject({ event: 'gap' })
  expect((gap as AgentEntry).missing).toBeGreaterThan(3000)
})

test('records stay in order when the clock jumps backward, and a time that occurs twice refers to the later occurrence', async () => {
  let wallMs = 5_000
  const moved: Clock = {
    nowMs: () => clock.nowMs(),
    wallMs: () => wallMs,
    after: (ms, fn) => clock.after(ms, fn),
  }
  const eventLog = await eventLogIn({ clock: moved })
  for (const [at, server] of [
    [5_000, '1'],
    [9_000, '2'],
    [4_000, '3'],
    [6_000, '4'],
  ] as const) {
    wallMs = at
    eventLog.append(receipt(change(server, 'ready')))
  }
  const { records } = await eventLog.read({})
  expect(records.map(({ at }) => at)).toEqual([5_000, 9_000, 4_000, 6_000])
  expect(await statesAt(eventLog, 5_500)).toEqual(['web-1 ready', 'web-2 ready', 'web-3 ready'])
  expect(await statesAt(eventLog, 6_000)).toHaveLength(4)
})

test('a receipt with too many changes for one record is split, and no change is missing', async () => {
  const eventLog = await eventLogIn()
  const many = Array.from({ length: 3000 }, (_, i) =>
    change(String(i), 'ready', `10.1.${i >> 8}.${i & 255}:80`),
  )
  eventLog.append({
    ...receipt(...many),
    commands: many.map(({ address }) => `set server ${address}`),
  } as EventLogEntry)
  const { records } = await eventLog.read({ limit: 1000 })
  expect(records.length).toBeGreaterThan(3)
  expect(records[0]).toMatchObject({ part: 1, parts: records.length, cut: { commands: 3000 } })
  expect((await eventLog.poolsAt(clock.wallMs()))?.servers).toHaveLength(3000)
  await eventLog.close()
  expect((await (await eventLogIn()).poolsAt(clock.wallMs()))?.servers).toHaveLength(3000)
})

test('a page has a limited size and says whether more records exist, and the next page continues without a gap', async () => {
  const eventLog = await eventLogIn({}, { maxBytes: 1 << 20 })
  for (let i = 0; i < 2500; i++) {
    clock.advance(3_600_000)
    eventLog.append(guard(`${i}`))
    if (i % 100 === 99) await eventLog.flush()
  }
  const newest = await eventLog.read({ limit: 100 })
  expect([whats(newest)[0], whats(newest).at(-1), newest.more]).toEqual(['2400', '2499', true])
  const older = await eventLog.read({ limit: 100, before: newest.records[0]?.index as number })
  expect([whats(older)[0], whats(older).at(-1)]).toEqual(['2300', '2399'])
  const forward: string[] = []
  let after = 0
  for (let more = true; more;) {
    const page = await eventLog.read({ after, limit: 700 })
    forward.push(...(whats(page) as string[]))
    after = page.records.at(-1)?.index as number
    more = page.more
  }
  expect(forward).toEqual(Array.from({ length: 2500 }, (_, i) => `${i}`))
})

test('records are found by kind, time, name, and address with or without port', async () => {
  const eventLog = await eventLogIn()
  const start = clock.wallMs()
  eventLog.append(receipt(change('1', 'ready')))
  clock.advance(1000)
  eventLog.append(guard('web-10 is no web-1'))
  clock.advance(1000)
  eventLog.append({ kind: 'command', actor: 'root', command: 'drain web-1', outcome: 'done' })
  const kindsOf = async (query: Parameters<EventLog['read']>[0]) =>
    (await eventLog.read(query)).records.map(({ kind }) => kind)
  expect(await kindsOf({ kinds: ['command', 'guard'] })).toEqual(['guard', 'command'])
  expect(await kindsOf({ sinceMs: start + 1, untilMs: start + 1999 })).toEqual(['guard'])
  expect(await kindsOf({ subject: 'web-1' })).toEqual(['receipt', 'command'])
  expect(await kindsOf({ subject: '10.0.0.1' })).toEqual(['receipt'])
  expect(await kindsOf({ subject: '10.0.0.1:80' })).toEqual(['receipt'])
  expect(await kindsOf({ subject: '10.0.0' })).toEqual([])
})

test('a file that is truncated while the event log is open loses only its own records', async () => {
  const eventLog = await eventLogIn()
  eventLog.append(guard('one'))
  await eventLog.flush()
  truncateSync(join(directory, readdirSync(directory)[0] as string), 0)
  eventLog.append(guard('two'))
  expect(whats(await eventLog.read({}))).toEqual(['two'])
})

test('a directory that was deleted is created again, and the event log still knows the pools', async () => {
  const eventLog = await eventLogIn()
  eventLog.append(receipt(change('1', 'ready')))
  await eventLog.flush()
  rmSync(directory, { recursive: true })
  clock.advance(200) // The next sync notices the deletion.
  await vi.waitFor(() => expect(eventLog.problem).toMatch(/ENOENT/), 60_000)
  expect((await eventLog.read({})).records).toEqual([])
  expect(await eventLog.poolsAt(clock.wallMs())).toBeUndefined()
  clock.advance(5_000)
  eventLog.append(guard('lost'))
  await eventLog.flush()
  eventLog.append(guard('two'))
  expect(whats(await eventLog.read({ kinds: ['guard'] }))).toEqual(['two'])
  expect(await statesAt(eventLog, clock.wallMs())).toEqual(['web-1 ready'])
})

test("a flood of one kind of record is reported as a gap, and doesn't affect older records, other kinds or the pools", async () => {
  const eventLog = await eventLogIn({}, { maxBytes: 1 << 20 })
  eventLog.append(guard('old'))
  for (let i = 0; i < 5000; i++) eventLog.append(receipt(change('1', i < 4999 ? 'ready' : 'drain')))
  eventLog.append(guard('new'))
  await eventLog.flush()
  clock.advance(60_000)
  expect(whats(await eventLog.read({ kinds: ['guard'] }))).toEqual(['old', 'new'])
  expect(eventLog.pools()).toMatchObject([{ state: 'drain' }])
  const kept = await eventLog.read({ kinds: ['receipt'], limit: 1000 })
  const gaps = await eventLog.read({ kinds: ['agent'] })
  expect(gaps.records).toMatchObject([{ event: 'gap', missing: 5000 - kept.records.length }])
  clock.advance(3_600_000)
  const index = eventLog.append(receipt(change('1', 'ready')))
  expect((await eventLog.read({ limit: 1 })).records).toMatchObject([{ index }])
})
