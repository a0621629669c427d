/** Tests the checks that scripts/release.sh makes before it builds. */
import { spawnSync } from 'node:child_process'
import { cpSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterEach, expect, test } from 'vitest'
import { temporaryDirectory } from '../support/drivers/site.ts'
import { endAll } from '../support/index.ts'

afterEach(endAll)

test.each([
  ['its tag does not match the version', 'v1.2.4', '## 1.2.3\nNew.\n', 'package.json has 1.2.3'],
  ['CHANGELOG has no section for it', 'v1.2.3', '## 1.2.30\nNew.\n', 'no text under "## 1.2.3"'],
  [
    'its CHANGELOG section is empty',
    'v1.2.3',
    '## 1.2.3\n\n## 1.2.2\nOld.\n',
    'no text under "## 1.2.3"',
  ],
  ['Docker does not respond', 'v1.2.3', '## 1.2.3\nNew.\n', 'need a running Docker engine'],
])('a release is refused if %s', (_why, tag, changelog, message) => {
  const folder = temporaryDirectory()
  const script = join(folder, 'scripts/release.sh')
  cpSync(join(import.meta.dirname, '../../scripts/release.sh'), script)
  writeFileSync(join(folder, 'package.json'), '{ "version": "1.2.3" }')
  writeFileSync(join(folder, 'CHANGELOG.md'), changelog)
  const env = { PATH: process.env['PATH'], DOCKER_HOST: `unix://${folder}/none` }
  const { status, stderr } = spawnSync('sh', [script, tag], { env, encoding: 'utf8' })
  expect(stderr).toContain(message)
  expect(status).toBe(2)
})
