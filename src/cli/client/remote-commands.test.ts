/**
 * Runs the real `muster` program in an application's directory. A fake `ssh` only prints the command
 * that a host would run. The tests in test/e2e use the real `ssh`.
 */
import { spawnSync } from 'node:child_process'
import { chownSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { MUSTER } from '../../../test/harness/programs.ts'

const PRODUCTION = `name: shop
hosts: [root@a, root@b]
balancers: [b]
services:
  web: { command: x, domains: a.org }
  a: { command: x, hosts: [a] }`
const STAGING = 'name: shop-staging\nhosts: [root@s]'
const SSH = `#!/bin/sh
for last; do :; done
case "$1 $last" in
  -M*) echo "$last" >connected ;;
  *'id -u') echo 0 ;;
  *muster*) echo "$(cat connected): \${last#*muster }" ;;
esac`

function musterIn(files: Record<string, string>, line: string, variables = {}, owner = -1) {
  const cwd = mkdtempSync(join(tmpdir(), 'remote-'))
  onTestFinished(() => rmSync(cwd, { recursive: true }))
  for (const [name, text] of Object.entries({ 'muster.yaml': PRODUCTION, ssh: SSH, ...files }))
    writeFileSync(join(cwd, name), text, { mode: 0o755 })
  chownSync(join(cwd, 'muster.yaml'), owner, -1)
  const env = { PATH: `${cwd}:${process.env['PATH']}`, ...variables }
  return spawnSync(process.execPath, [MUSTER, ...line.split(' ')], { cwd, env, encoding: 'utf8' })
}

test.each([
  ['restart web', 'root@b: restart --all-hosts shop_web'],
  ['restart shop_web --on web-2', 'root@b: restart --on=web-2 shop_web'],
  ['restart web --host a --no-wait', 'root@a: restart --no-wait shop_web'],
  ['logs web -f --grep web', 'root@b: logs --follow --grep=web --all-hosts shop_web'],
  ['status blog -o json', 'root@b: status --output=json blog'],
  ['maintenance on --message soon', 'root@b: maintenance --message=soon on shop'],
  ['maintenance off web', 'root@b: maintenance off shop_web'],
  ['status --host a', 'root@a: status'],
  ['logs web-2:20417', 'root@b: logs web-2:20417'],
  ['drain a --pool web', 'root@b: drain --pool=shop_web a'],
  ['run a -- ls --host x', 'root@a: run shop_a -- ls --host x'],
])(
  "muster %s in an application's directory prints the application's name, and runs as %s",
  (typed, run) => {
    expect(musterIn({}, typed)).toMatchObject({ stderr: 'application shop\n', stdout: `${run}\n` })
  },
)

test.each([
  ['scale web 3 --file staging.yaml', {}],
  ['scale web 3', { MUSTER_FILE: 'staging.yaml' }],
])('muster %s with the environment variables %o acts on staging', (typed, variables) => {
  const { stdout } = musterIn(
    { 'staging.yaml': STAGING + '\nbalancers: [s]\nservices: { a: { hosts: [s] } }' },
    typed,
    variables,
  )
  expect(stdout).toBe('root@s: scale shop-staging_web 3\n')
})

test.each([
  'restart shop-staging_web',
  'scale shop-staging_web --auto',
  'restart web-1:20417',
  'drain --undo web-1',
  'force-leave web-1',
  'move-address',
  'keys --rotate',
])('"muster %s", copied from a hint for staging, is refused instead of running on production', hint => {
  const { status, stdout, stderr } = musterIn({ 'staging.yaml': STAGING }, hint)
  expect({ status, stdout }).toEqual({ status: 2, stdout: '' })
  expect(stderr).toMatch(/nothing was changed.*--file/)
})

test('drain needs no --file if the other YAML files are only a Compose file or a staging environment on the same hosts', () => {
  const files = { 'compose.yaml': 'name: shop\nservices: {}', 'staging.yaml': 'name: shop-staging' }
  expect(musterIn(files, 'drain web-1').stdout).toBe('root@b: drain web-1\n')
})

test('an empty MUSTER_FILE is a usage error instead of selecting production', () => {
  expect(musterIn({}, 'restart web', { MUSTER_FILE: '' })).toMatchObject({ status: 2, stdout: '' })
})

test("a command isn't forwarded to another host if muster.yaml is an agent's configuration", () => {
  const { stderr } = musterIn({ 'muster.yaml': 'node: { name: a }' }, 'why nobody')
  expect(stderr).not.toMatch(/application|unknown key/)
})

test('a command asks the agent at MUSTER_API_SOCKET instead of connecting to a host', () => {
  const ended = musterIn({}, 'restart web', { MUSTER_API_SOCKET: 'none' })
  expect(ended).toMatchObject({ status: 3, stdout: '' })
})

test('root only uses a muster.yaml that belongs to another user if the file is specified explicitly', {
  tags: 'root',
}, () => {
  expect(musterIn({}, 'status', {}, 65_534)).toMatchObject({ status: 2, stdout: '' })
  expect(musterIn({}, 'status blog -f muster.yaml', {}, 65_534).stdout).toBe('root@b: status blog\n')
})
