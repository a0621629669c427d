import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterEach, expect, test } from 'vitest'
import { MUSTER } from '../harness/programs.ts'
import { folderWith } from '../support/folder-with.ts'
import { endAll } from '../support/index.ts'

afterEach(endAll)

test('an installation without a build says so in one sentence (N5)', () => {
  const root = folderWith({
    'bin/muster': readFileSync(MUSTER, 'utf8'),
    'package.json': '{ "type": "module" }',
  })
  const { status, stderr } = spawnSync(process.execPath, [join(root, 'bin/muster'), 'version'], {
    encoding: 'utf8',
  })
  expect(status).toBe(1)
  expect(stderr).toMatch(/^muster: .* has not been built.*npm run build.*\n$/)
})
