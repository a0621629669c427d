import { readdirSync, statSync, writeFileSync } from 'node:fs'
import { afterEach, expect, onTestFinished, test, vi } from 'vitest'
import { temporaryDirectory } from '../../../../test/support/drivers/site.ts'
import { endAll } from '../../../../test/support/index.ts'
import { copyAssetsFromImage } from './assets.ts'

/** A fake `docker`. Like the real `docker cp`, it creates device nodes and preserves the setuid bit. */
const DOCKER = `#!/bin/sh
[ "$1" = cp ] || exit 0
mkdir -p "$4" && cd "$4" && mknod disk b 8 0 && touch app.js shell && chmod 4755 shell
`

afterEach(endAll)

test('copying assets out of an image puts no device nodes or setuid programs on the host', {
  tags: 'system',
}, async () => {
  const folder = temporaryDirectory()
  writeFileSync(`${folder}/docker`, DOCKER, { mode: 0o755 })
  vi.stubEnv('PATH', `${folder}:${process.env['PATH']}`)
  onTestFinished(() => void vi.unstubAllEnvs())
  const served = `${folder}/assets/served`

  await copyAssetsFromImage('web', '/app/public', `${folder}/assets`)

  expect(readdirSync(served)).toEqual(['app.js', 'shell'])
  expect(statSync(`${served}/shell`).mode & 0o7000).toBe(0)
})
