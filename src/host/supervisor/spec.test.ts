import { expect, test } from 'vitest'
import {
  buildArgv,
  computeSpecHash,
  canChangeWithoutRestart,
  makeServiceSpec,
  type ServiceSpec,
} from './spec.ts'

test('a simple command replaces its shell, and other commands run in the shell', () => {
  expect(buildArgv({ command: 'node app.js --port 1' })).toEqual([
    '/bin/sh',
    '-c',
    'exec node app.js --port 1',
  ])
  for (const command of [
    'A=1 node app.js',
    'cd web && node app.js',
    'exec node app.js',
    '(sleep 1)',
    'eval "a; b"',
  ])
    expect(buildArgv({ command })).toEqual(['/bin/sh', '-c', command])
  expect(buildArgv({ command: "nginx -g 'daemon off;'" })[2]).toBe("exec nginx -g 'daemon off;'")
  expect(buildArgv({ command: ['node', 'a b.js'] })).toEqual(['node', 'a b.js'])
})

const service = (more: Partial<ServiceSpec> = {}) =>
  makeServiceSpec('web', [], { command: 'a', env: { A: '1', B: '2' }, ...more })

test("a service's hash depends only on its command and environment variables, and is stable across Muster versions", () => {
  expect(computeSpecHash(service({ env: { B: '2', A: '1' }, log_max_bytes: 1 }))).toBe(
    computeSpecHash(service()),
  )
  expect(computeSpecHash(service({ env: { A: '1' } }))).not.toBe(computeSpecHash(service()))
  expect(computeSpecHash(service())).toBe('ae2b8721ad2e5d76')
})

test("changing a service's port requires a restart, but changing its weight or drain time does not", () => {
  expect(canChangeWithoutRestart(service({ port: 3000 }), service({ port: 3000, weight: 5 }))).toBe(
    true,
  )
  expect(
    canChangeWithoutRestart(service(), service({ stop: { ...service().stop, drain: 60_000 } })),
  ).toBe(true)
  expect(canChangeWithoutRestart(service({ port: 3000 }), service({ port: 3001 }))).toBe(false)
})
