import { execFileSync } from 'node:child_process'
import {
  chmodSync,
  closeSync,
  existsSync,
  ftruncateSync,
  lstatSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { type Log, type LogFields, silentLog } from '../../../../base/tools/index.ts'
import { VirtualClock } from '../../../../../test/support/index.ts'
import { Snapshot } from '../snapshot.ts'
import { SnapshotFile } from './snapshot-file.ts'

const ALIVE = 'alive: a 10.0.0.1:7946\n'

function directory(): string {
  const made = mkdtempSync(join(tmpdir(), 'snapshot-'))
  onTestFinished(() => rmSync(made, { recursive: true, force: true }))
  return made
}

async function opened(path: string) {
  const logged: { level: string; sentence: string; fields: LogFields }[] = []
  const collect = (level: string) => (fields: LogFields, sentence: string) =>
    void logged.push({ level, sentence, fields })
  const log: Log = {
    ...silentLog,
    error: collect('error'),
    warn: collect('warn'),
    info: collect('info'),
  }
  const clock = new VirtualClock()
  const snapshot = new Snapshot(false)
  const file = new SnapshotFile(path, snapshot, { clock, log })
  onTestFinished(() => file.close())
  await file.open()
  return { file, snapshot, clock, logged, text: () => readFileSync(path, 'utf8') }
}

test('lines are written half a second later, and when the file is closed', async () => {
  const path = join(directory(), 'deep', 'serf.snapshot')
  const { file, snapshot, clock, logged, text } = await opened(path)
  file.append(snapshot.recordMemberClock(1))
  clock.advance(499)
  expect(text()).toBe('')
  clock.advance(1)
  await file.flush(false)
  expect(text()).toBe('clock: 1\n')
  file.append(snapshot.recordMemberClock(2))
  await file.close()
  file.append(snapshot.recordMemberClock(3))
  expect([text(), logged]).toEqual(['clock: 1\nclock: 2\n', []])
})

test('an incomplete last line left by a crash is removed', async () => {
  const path = join(directory(), 's')
  writeFileSync(path, `${ALIVE}clock: 123\nclock: 12`)
  const { file, snapshot, text } = await opened(path)
  expect(snapshot.clocks.clock).toBe(123)
  file.append(snapshot.recordMemberClock(124))
  await file.close()
  expect(text()).toBe(`${ALIVE}clock: 123\nclock: 124\n`)
})

test('invalid lines are skipped, logged and left in the file', async () => {
  const path = join(directory(), 's')
  writeFileSync(path, `# old\n???\n${ALIVE}coordinate: {}\n`)
  const { snapshot, logged, text } = await opened(path)
  expect([...snapshot.nodes.keys()]).toEqual(['a'])
  expect(logged).toMatchObject([{ level: 'warn', fields: { lines: 1 } }])
  expect(text()).toContain('???')
})

for (const [what, content] of [
  ['text', '127.0.0.1 localhost\n::1 localhost\n'],
  ['a script', '#!/bin/sh\nexit 0\n'],
  ['bytes without a newline', '\u0000\u0001\u0002ELF'],
  ['JSON', '{"clock": 7}'],
] as const) {
  test(`another program's file (${what}) is moved aside and logged, and the agent starts with an empty snapshot`, async () => {
    const path = join(directory(), 's')
    writeFileSync(path, content)
    const { file, snapshot, logged, text } = await opened(path)
    expect(logged).toMatchObject([{ level: 'warn', fields: { aside: `${path}.set-aside` } }])
    expect(readFileSync(`${path}.set-aside`, 'utf8')).toBe(content)
    file.append(snapshot.recordMemberClock(1))
    await file.close()
    expect(text()).toBe('clock: 1\n')
  })
}

test('a file larger than 64 MiB is moved aside without reading it', async () => {
  const path = join(directory(), 's')
  const handle = openSync(path, 'w')
  ftruncateSync(handle, 64 * 1024 * 1024 + 1)
  closeSync(handle)
  const { logged, text } = await opened(path)
  expect(logged).toMatchObject([
    { level: 'warn', fields: { reason: 'it is larger than 67108864 bytes' } },
  ])
  expect([text(), existsSync(`${path}.set-aside`)]).toEqual(['', true])
})

test('a directory, a device or a pipe at the path of the snapshot is logged and not changed', async () => {
  const base = directory()
  const pipe = join(base, 'pipe')
  const folder = join(base, 'folder')
  const device = join(base, 'device')
  execFileSync('mkfifo', [pipe])
  mkdirSync(folder)
  symlinkSync('/dev/full', device)
  for (const path of [pipe, folder, device]) {
    const before = statSync(path)
    const { file, snapshot, clock, logged } = await opened(path)
    file.append(snapshot.recordMemberClock(1))
    clock.advance(60_000)
    await file.close()
    expect(logged).toMatchObject([{ level: 'error', fields: { reason: 'it is not a regular file' } }])
    expect([statSync(path).mode, statSync(path).ino]).toEqual([before.mode, before.ino])
  }
})

test('an unwritable directory is logged only every half minute', async () => {
  const { file, snapshot, clock, logged } = await opened('/proc/nobody/writes/here/s')
  expect(logged).toMatchObject([{ level: 'warn' }])
  for (let ltime = 1; ltime <= 200; ltime++) {
    file.append(snapshot.recordMemberClock(ltime))
    clock.advance(500)
    await file.flush(false)
  }
  expect(logged.length).toBeGreaterThan(3)
  expect(logged.length).toBeLessThan(7)
  await file.close()
})

test('a snapshot that appears while the agent runs (a disk mounted late) is moved aside, not overwritten', async () => {
  const base = directory()
  const late = join(base, 'late')
  const path = join(base, 'late', 's')
  writeFileSync(late, 'in the way')
  const { file, snapshot, clock, logged, text } = await opened(path)
  rmSync(late)
  mkdirSync(late)
  writeFileSync(path, ALIVE)
  clock.advance(30_000)
  file.append(snapshot.recordMemberClock(1))
  await file.flush(false)
  expect(readFileSync(`${path}.set-aside`, 'utf8')).toBe(ALIVE)
  expect(text()).toMatch(/^clock: 1$/m)
  expect(logged.map(({ level }) => level)).toEqual(['warn', 'warn', 'info'])
})

test('a full disk is logged once, and the complete state is written when there is room again', {
  tags: 'system',
}, async () => {
  const disk = directory()
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=16k', 'tmpfs', disk])
  onTestFinished(() => void execFileSync('umount', [disk]))
  const path = join(disk, 's')
  const { file, snapshot, clock, logged, text } = await opened(path)
  file.append(snapshot.recordEvent(joined('first')))
  await file.flush(false)
  writeFileSync(join(disk, 'filler'), 'x'.repeat(11_000))
  for (let i = 0; i < 300; i++) file.append(snapshot.recordEvent(joined(`member-${i}`)))
  await file.flush(false)
  file.append(snapshot.recordMemberClock(9))
  await file.flush(false)
  expect(logged).toMatchObject([
    { level: 'warn', fields: { reason: expect.stringContaining('ENOSPC') as string } },
  ])
  rmSync(join(disk, 'filler'))
  clock.advance(30_000)
  file.append(snapshot.recordMemberClock(10))
  await file.flush(false)
  expect(logged.at(-1)).toMatchObject({
    level: 'info',
    sentence: 'the snapshot file is writable again',
  })
  const again = new Snapshot(false)
  expect([again.replay(text()), again.nodes.size, again.clocks.clock]).toEqual([0, 301, 10])
})

test('closing the snapshot file immediately retries a write that failed because the disk was full', {
  tags: 'system',
}, async () => {
  const disk = directory()
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=16k', 'tmpfs', disk])
  onTestFinished(() => void execFileSync('umount', [disk]))
  const { file, snapshot, text } = await opened(join(disk, 's'))
  writeFileSync(join(disk, 'filler'), 'x'.repeat(16_000))
  file.append(snapshot.recordEvent(joined('a')))
  await file.flush(false)
  rmSync(join(disk, 'filler'))
  file.append(snapshot.recordLeave())
  await file.close()
  expect(text()).toContain('leave\n')
})

test('a large snapshot file is compacted, and keeps its permissions and the symbolic link to it', async () => {
  const base = directory()
  const real = join(base, 'real')
  const path = join(base, 's')
  writeFileSync(real, `${ALIVE}${'event-clock: 5\n'.repeat(9000)}`)
  chmodSync(real, 0o660)
  symlinkSync(real, path)
  const { file, snapshot, text } = await opened(path)
  file.append(snapshot.recordMemberClock(7))
  await file.close()
  expect(text()).toBe(`${ALIVE}clock: 7\nevent-clock: 5\nquery-clock: 0\n`)
  expect(lstatSync(path).isSymbolicLink()).toBe(true)
  expect(statSync(real).mode & 0o777).toBe(0o660)
})

test('a snapshot that is large even after compaction is not compacted again with every line', async () => {
  const path = join(directory(), 's')
  const { file, snapshot } = await opened(path)
  for (let i = 0; i < 600; i++) file.append(snapshot.recordEvent(joined(`${i}-${'n'.repeat(500)}`)))
  await file.flush(false)
  const compacted = statSync(path).ino
  file.append(snapshot.recordMemberClock(3))
  await file.flush(false)
  expect(statSync(path).ino).toBe(compacted)
})

function joined(name: string) {
  const versions = {
    protocolMin: 1,
    protocolMax: 5,
    protocolCur: 2,
    delegateMin: 2,
    delegateMax: 5,
    delegateCur: 5,
  }
  const at = { ip: '10.0.0.7', addr: Uint8Array.of(10, 0, 0, 7), port: 7946 }
  const member = {
    name,
    ...at,
    tags: {},
    status: 'alive',
    ...versions,
    statusLTime: 0,
    goneAtMs: 0,
  } as const
  return { kind: 'member-join', members: [member] } as const
}
