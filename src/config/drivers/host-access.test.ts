import { execFileSync, spawn } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { loadConfig } from '../load.ts'
import { systemHostAccess } from './host-access.ts'

test('the agent reads files of up to 4 MiB, and the error for a larger file names the file', () => {
  const folder = mkdtempSync(join(tmpdir(), 'world-'))
  try {
    const path = join(folder, 'text')
    const text = `é${'x'.repeat(4 * 2 ** 20 - 2)}`
    writeFileSync(path, text)
    expect(systemHostAccess.readText(path) === text).toBe(true)
    writeFileSync(path, `${text}x`)
    expect(() => systemHostAccess.readText(path)).toThrow(`${path} is larger than 4 MiB`)
  } finally {
    rmSync(folder, { recursive: true })
  }
})

test('the agent refuses to read /dev/zero as a configuration or keyring', () => {
  expect(() => loadConfig({ flags: { 'keyring-file': ['/dev/zero'] } })).toThrow(
    '/dev/zero is larger than 4 MiB',
  )
  expect(() => loadConfig({ files: [{ kind: 'file', path: '/dev/zero' }] })).toThrow(
    '/dev/zero is larger than 4 MiB',
  )
})

test('a hostname is looked up in /etc/hosts, and an unknown hostname has no address', () => {
  expect(systemHostAccess.ipOf('localhost')).toBe('127.0.0.1')
  expect(systemHostAccess.ipOf('no-such-host.invalid')).toBeUndefined()
})

test('the agent can read its configuration from a pipe', () => {
  const folder = mkdtempSync(join(tmpdir(), 'world-'))
  try {
    const pipe = join(folder, 'pipe')
    execFileSync('mkfifo', [pipe])
    spawn('sh', ['-c', 'head -c 200000 /dev/zero > "$0"', pipe])
    expect(systemHostAccess.readText(pipe)).toHaveLength(200_000)
  } finally {
    rmSync(folder, { recursive: true })
  }
})
