import { execFileSync } from 'node:child_process'
import {
  appendFileSync,
  linkSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { logRecord } from '../../../../../test/support/log-record.ts'
import { jsonFileSink } from './file.ts'

const { signal } = new AbortController()

function openSink({ name = 'all.json', max_bytes = 2 ** 20 } = {}) {
  const directory = mkdtempSync(join(tmpdir(), 'json-file-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const path = join(directory, name)
  const sink = jsonFileSink({ path, max_bytes })
  const write = (...texts: string[]) =>
    sink.write(
      texts.map(text => logRecord(text)),
      signal,
    )
  return { directory, path, sink, write }
}

/**
 * Returns the `message` field of each line in the file.
 * @throws if a line is not valid JSON
 */
function messagesIn(path: string): string[] {
  const lines = readFileSync(path, 'utf8').split('\n')
  expect(lines.pop()).toBe('')
  return lines.map(line => (JSON.parse(line) as { message: string }).message)
}

test('a request is written as one line with ECS fields, in a new directory that other users cannot read', async () => {
  const { path, sink } = openSink({ name: 'var/log/all.json' })
  const request = {
    id: 'r1',
    client: '10.0.0.9',
    host: 'shop',
    method: 'GET',
    path: '/',
    status: 200,
    ms: 4,
    pool: 'web',
  }
  await sink.write([logRecord('GET /', { dataset: 'access', service: 'haproxy', request })], signal)
  expect(JSON.parse(readFileSync(path, 'utf8'))).toEqual({
    '@timestamp': '2026-12-26T10:00:00.123Z',
    message: 'GET /',
    host: { name: 'n1' },
    service: { name: 'haproxy' },
    log: { offset: 0 },
    event: { id: 'n1/web/g/0', dataset: 'muster.access', duration: 4_000_000 },
    client: { ip: '10.0.0.9' },
    http: { request: { id: 'r1', method: 'GET' }, response: { status_code: 200 } },
    url: { domain: 'shop', path: '/' },
    muster: { pool: 'web' },
  })
  expect([path, join(path, '..')].map(made => statSync(made).mode & 0o027)).toEqual([0, 0])
})

test('a full file is renamed so that a shipper that has it open can keep reading, and only two files are kept', async () => {
  const { directory, path, write } = openSink({ max_bytes: 1_000 })
  const a = 'a'.repeat(500)
  const b = 'b'.repeat(500)
  const c = 'c'.repeat(2_000)
  await write(a)
  await write(b)
  const { ino } = statSync(path)
  await write(c)
  expect(readdirSync(directory)).toEqual(['all.json', 'all.json.old'])
  expect([messagesIn(`${path}.old`), messagesIn(path)]).toEqual([[b], [c]])
  expect(statSync(`${path}.old`).ino).toBe(ino)
})

test('logrotate can move the file without signaling the agent', async () => {
  const { path, write } = openSink()
  await write('before')
  renameSync(path, `${path}.1`)
  await write('\0after\n\tat main')
  expect([messagesIn(`${path}.1`), messagesIn(path)]).toEqual([['before'], ['\0after\n\tat main']])
})

test('a partial line left by a killed agent is removed, wherever it was cut off', async () => {
  const { path, write } = openSink()
  await write('first')
  const line = readFileSync(path, 'utf8')
  for (const length of [1, 15, 60, line.length - 1]) {
    writeFileSync(path, line + line.slice(0, length))
    await write('second')
    expect(messagesIn(path)).toEqual(['first', 'second'])
  }
})

test('text that another program wrote stays in the file', async () => {
  const { path, write } = openSink()
  writeFileSync(path, 'not ours')
  await write('ours')
  expect(readFileSync(path, 'utf8')).toMatch(/^not ours\n\{.*"ours".*\}\n$/)
})

test.each([
  ['symbolic link', symlinkSync],
  ['hard link', linkSync],
  ['not a regular file', (_: string, path: string) => execFileSync('mkfifo', [path])],
])(
  'nothing is written to a path at which another user planted something: %s',
  async (problem, plant) => {
    const { directory, path, write } = openSink()
    const victim = join(directory, 'passwd')
    writeFileSync(victim, 'root\n')
    plant(victim, path)
    await expect(write('x')).rejects.toThrow(problem)
    expect(readFileSync(victim, 'utf8')).toBe('root\n')
  },
)

test('a full disk leaves no partial batch in the file, and after a retry each line appears once', {
  tags: 'system',
}, async () => {
  const { directory, path, write } = openSink()
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=64k', 'tmpfs', directory])
  onTestFinished(() => void execFileSync('umount', [directory]))
  await write('first')
  appendFileSync(join(directory, 'filler'), Buffer.alloc(48_000))
  const page = Array.from({ length: 100 }, (_, i) => `line ${i}`)
  await expect(write(...page)).rejects.toThrow('ENOSPC')
  expect(messagesIn(path)).toEqual(['first'])
  rmSync(join(directory, 'filler'))
  await write(...page)
  expect(messagesIn(path)).toEqual(['first', ...page])
})
