import { chmodSync, mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { type AgentConfig, loadConfig } from './load.ts'

let folder: string

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), 'services-'))
})
afterEach(() => rmSync(folder, { recursive: true }))

function write(file: string, text = ''): void {
  const path = join(folder, 's', file)
  mkdirSync(dirname(path), { recursive: true })
  writeFileSync(path, text)
  chmodSync(path, 0o755)
}

/**
 * Loads a `muster.yaml` that is next to the services directory, and has `services` as its `services`
 * section.
 */
function load(services: object = {}): AgentConfig {
  const path = join(folder, 'muster.yaml')
  writeFileSync(path, JSON.stringify({ services_dir: 's', services }))
  return loadConfig({ files: [{ kind: 'file', path }] })
}

const namesOf = ({ services }: AgentConfig) => services.map(({ name }) => name).sort()

test('settings in muster.yaml are merged with those of a service directory, and override its files', () => {
  write('web/run')
  write('web/timeout-kill', '500\n')
  write('web/down-signal', 'QUIT\n')
  const { services, warnings } = load({ web: { pool: 'web', port: 80, stop: { signal: 'SIGINT' } } })
  expect(services).toHaveLength(1)
  expect(services[0]).toMatchObject({
    name: 'web',
    command: ['./run', 'web'],
    cwd: join(folder, 's/web'),
    pool: 'web',
    port: 80,
    stop: { signal: 'SIGINT', timeout: 500 },
  })
  expect(warnings).toEqual([])
})

test("timeout-finish 0 lifts the finish script's time limit, and environment variables from muster.yaml are added", () => {
  write('web/run')
  write('web/finish')
  write('web/timeout-finish', '0\n')
  const { services } = load({ web: { env: { COLOR: 'green' } } })
  expect(services[0]?.finish?.timeout).toBe(24 * 3_600_000)
  expect(services[0]?.env).toEqual({ S6_KEEP_ENV: '1', COLOR: 'green' })
})

test('a service with a down file does not run, even if muster.yaml has settings for it', () => {
  write('web/run')
  write('web/down')
  write('other/run')
  expect(namesOf(load({ web: { pool: 'web', port: 80 } }))).toEqual(['other'])
})

test('a command in muster.yaml overrides the service directory of the same name, with a warning', () => {
  write('web/down')
  const { services, warnings } = load({ web: { command: ['node'] } })
  expect(services).toMatchObject([{ name: 'web', command: ['node'] }])
  expect(services[0]?.cwd).toBeUndefined()
  expect(warnings).toContainEqual(expect.stringMatching(/web: is not used, because services.web has/))
})

test('invalid service directories cause warnings, and the other services still run', () => {
  write('good/run')
  write('README')
  write('numbers/run')
  write('numbers/timeout-kill', 'soon')
  write('signal/run')
  write('signal/down-signal', 'SIGNAL')
  write('php+fpm/run')
  write('two.names/run')
  write('two.names/down')
  write('two-names/run')
  write('haproxy/run')
  write('folder/run/file')
  write('no-run/finish')
  write('no-mode/run')
  chmodSync(join(folder, 's/no-mode/run'), 0o644)
  symlinkSync('loop', join(folder, 's/loop'))
  const config = load()
  expect(namesOf(config)).toEqual(['good', 'no-mode', 'numbers', 'signal', 'two-names'])
  const warnings = config.warnings.map(text => text.replace(join(folder, 's/'), '')).sort()
  expect(warnings).toEqual([
    expect.stringMatching(/^folder: EISDIR/),
    expect.stringMatching(/^haproxy: is not used: .*reserved/),
    expect.stringMatching(/^loop: ELOOP/),
    'no-mode: the run script is not executable; fix this with: chmod +x run',
    'no-run: the run script is missing, so nothing is started',
    'numbers: timeout-kill has no effect, because it is not a number',
    expect.stringMatching(/^php\+fpm: is not used: .*letters, digits/),
    expect.stringMatching(/^signal: down-signal has no effect, because it must be one of SIGTERM/),
    expect.stringMatching(/^two.names: is not used, because service two-names already exists/),
  ])
})

test('a missing services_dir causes an error that includes its path', () => {
  expect(() => load()).toThrow(/services_dir cannot be read: ENOENT.*\/s'/)
})

test('1000 service directories are all loaded, with a warning', () => {
  for (let i = 0; i < 1000; i++) write(`web-${i}/run`, '#!/bin/sh\n')
  const { services, warnings } = load()
  expect(services).toHaveLength(1000)
  expect(warnings).toEqual([expect.stringContaining('contains 1000 services')])
})
