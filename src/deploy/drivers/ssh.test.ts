import { readFileSync, writeFileSync } from 'node:fs'
import { afterEach, expect, onTestFinished, test, vi } from 'vitest'
import { programPath } from '../../../test/harness/programs.ts'
import { temporaryDirectory } from '../../../test/support/drivers/site.ts'
import { endAll } from '../../../test/support/index.ts'
import { Connection, ConnectionError } from './ssh.ts'

afterEach(endAll)

test("neither the user's SSH agent nor their X11 display is forwarded to a host", {
  tags: 'system',
}, async () => {
  const folder = temporaryDirectory()
  writeFileSync(`${folder}/config`, 'ForwardAgent yes\nForwardX11 yes\n')
  const printSettings = `#!/bin/sh\n${programPath('ssh')} -G -F ${folder}/config "$@" >${folder}/settings\nexit 255\n`
  writeFileSync(`${folder}/ssh`, printSettings, { mode: 0o755 })
  vi.stubEnv('PATH', `${folder}:${process.env['PATH']}`)
  onTestFinished(() => void vi.unstubAllEnvs())

  await expect(Connection.open('host', `${folder}/socket`, false)).rejects.toThrow(ConnectionError)

  const settings = readFileSync(`${folder}/settings`, 'utf8').split('\n')
  expect(settings).toEqual(expect.arrayContaining(['forwardagent no', 'forwardx11 no']))
})

test('if ssh fails without any output, the error still says what failed', {
  tags: 'system',
}, async () => {
  const folder = temporaryDirectory()
  const quietSsh = `#!/bin/sh\nexec ${programPath('ssh')} -F none -o LogLevel=QUIET -o ProxyCommand=false "$@"\n`
  writeFileSync(`${folder}/ssh`, quietSsh, { mode: 0o755 })
  vi.stubEnv('PATH', `${folder}:${process.env['PATH']}`)
  onTestFinished(() => void vi.unstubAllEnvs())

  await expect(Connection.open('host', `${folder}/socket`, false)).rejects.toThrow(
    /^the SSH connection failed/,
  )
})
