import { mkdirSync, readdirSync, statSync, writeFileSync } from 'node:fs'
import { afterEach, expect, onTestFinished, test, vi } from 'vitest'
import { temporaryDirectory } from '../../../test/support/drivers/site.ts'
import { endAll } from '../../../test/support/index.ts'
import { Builds } from './builds.ts'

const ID = 'a'.repeat(12)
/** The real `docker cp` also makes devices, and keeps the setuid bit. */
const DOCKER = `#!/bin/sh
[ "$1" = cp ] || exit 0
mkdir -p "$4" && cd "$4" && mknod disk b 8 0 && touch app.js shell && chmod 4755 shell
`

afterEach(endAll)

test('the assets of an image bring no device and no setuid program to the host', {
  tags: 'system',
}, async () => {
  const folder = temporaryDirectory()
  writeFileSync(`${folder}/docker`, DOCKER, { mode: 0o755 })
  vi.stubEnv('PATH', `${folder}:${process.env['PATH']}`)
  onTestFinished(() => void vi.unstubAllEnvs())
  const builds = new Builds(folder, 'no-such-user', {})
  const served = `${builds.paths.build(ID)}/served/web`
  mkdirSync(`${builds.paths.build(ID)}/sent`, { recursive: true })
  const assets = { web: { from: '/app/public', served, image: 'web' } }

  // Without the application's user, the build stops after the copy.
  await expect(builds.make(ID, { commands: [], images: {}, assets })).rejects.toThrow()

  expect(readdirSync(served)).toEqual(['app.js', 'shell'])
  expect(statSync(`${served}/shell`).mode & 0o7000).toBe(0)
})
