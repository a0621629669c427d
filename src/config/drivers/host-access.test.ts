import { execFileSync, spawn } from 'node:child_process'
import { mkdtempDisposableSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { loadConfig } from '../load.ts'
import { lastGoodKeyringPath } from '../../gossip/serf/index.ts'
import { loadStartupConfig } from '../startup.ts'
import { systemHostAccess } from './host-access.ts'

test('the agent reads files of up to 1 MiB, and the error for a larger file names the file', () => {
  const folder = mkdtempSync(join(tmpdir(), 'world-'))
  try {
    const path = join(folder, 'text')
    const text = `é${'x'.repeat(2 ** 20 - 2)}`
    writeFileSync(path, text)
    expect(systemHostAccess.readText(path) === text).toBe(true)
    writeFileSync(path, `${text}x`)
    expect(() => systemHostAccess.readText(path)).toThrow(`${path} is larger than 1 MiB`)
  } finally {
    rmSync(folder, { recursive: true })
  }
})

test('the agent refuses to read /dev/zero as a configuration or keyring', () => {
  expect(() => loadConfig({ flags: { 'keyring-file': ['/dev/zero'] } })).toThrow(
    '/dev/zero is larger than 1 MiB',
  )
  expect(() => loadConfig({ files: [{ kind: 'file', path: '/dev/zero' }] })).toThrow(
    '/dev/zero is larger than 1 MiB',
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
    spawn('sh', ['-c', 'yes | head -c 200000 > "$0"', pipe])
    expect(systemHostAccess.readText(pipe)).toHaveLength(200_000)
  } finally {
    rmSync(folder, { recursive: true })
  }
})

test('a damaged keyring and a configuration in another encoding fall back to their last good copies', () => {
  using folder = mkdtempDisposableSync(join(tmpdir(), 'world-'))
  const path = join(folder.path, 'muster.yaml')
  const keyring = join(folder.path, 'keyring')
  const good = `state_dir: ${folder.path}\ncluster: { keyring: keyring }\n`
  writeFileSync(path, `${good}# café`, 'latin1')
  writeFileSync(join(folder.path, 'last-good-files.json'), JSON.stringify({ [path]: good }))
  writeFileSync(keyring, Buffer.alloc(48))
  writeFileSync(lastGoodKeyringPath(keyring), JSON.stringify([Buffer.alloc(32, 7).toString('base64')]))
  const { config, fileError } = loadStartupConfig({ files: [{ kind: 'file', path }] }, true)
  expect(String(fileError)).toContain(`${path} is not valid UTF-8 text; save it as UTF-8`)
  expect(config.warnings.join()).toContain('using the keys in')
})
