import { expect, test } from 'vitest'
import { parseStructure } from './config-structure.ts'
import { findExpectedResponse, findMissingSettings, usesQueue } from './missing-settings.ts'

const site = (mode: string, server: string) =>
  parseStructure(
    `defaults\n  mode ${mode}\nlisten web\n  bind 127.0.0.1:8080\n  server a 10.0.0.2:3000 ${server}\n`,
  )

const CONFIG = { runDir: '/run/muster' }

test('the advice for an HTTP configuration lists missing settings, and servers without a health check', () => {
  expect(
    findMissingSettings(site('http', ''), CONFIG, '2.6.12').map(({ setting, servers }) => [
      setting.split(' ', 2).join(' '),
      servers,
    ]),
  ).toEqual([
    ['option redispatch', undefined],
    ['retry-on conn-failure', undefined],
    ['check', ['web/a']],
    ['option idle-close-on-response', undefined],
  ])
})

test('there is no HTTP advice for TCP backends, and no advice for servers with `no-check`', () => {
  expect(findMissingSettings(site('tcp', 'check'), CONFIG, '2.6.12')).toEqual([])
  expect(findMissingSettings(site('tcp', 'no-check'), CONFIG, '2.6.12')).toEqual([])
})

test("the response that a health check expects, and whether requests can be queued, are read from HAProxy's configuration", () => {
  const file = parseStructure(
    'defaults\n  option tcp-check\n  tcp-check expect string role:master\nfrontend web\nbackend web from x\n  server muster_queue unix@/run/web.sock backup\n',
  )
  expect([findExpectedResponse(file, 'web'), findExpectedResponse(file, 'api')]).toEqual([
    'string role:master',
    undefined,
  ])
  expect([usesQueue(file, '/run/web.sock'), usesQueue(site('http', 'check'), '/run/web.sock')]).toEqual(
    [true, false],
  )
})

test("the advice for a template says what to change if HAProxy cannot reach the request queue's socket", () => {
  const adviceFor = (global: string, version = '3.4.7-1') => {
    const file = `global\n  ${global}\nbackend web\n  server muster_queue unix@/run/muster/haproxy/queue.web.sock backup\n`
    return findMissingSettings(parseStructure(file), CONFIG, version).map(({ setting }) => setting)
  }
  expect(adviceFor('chroot /var/lib/haproxy\n  user nobody')).toEqual([
    'chroot {{settings.chroot}}',
    'user haproxy',
  ])
  expect(adviceFor('chroot /run/muster/chroot\n  user haproxy')).toEqual([])
  expect(adviceFor('daemon')).toEqual([])
  for (const version of ['3.5.0', '3.10.1-1'])
    expect(adviceFor('daemon', version)).toEqual(['chroot /'])
  expect(adviceFor('chroot /', '3.5.0')).toEqual([])
})
