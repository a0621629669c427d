import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { readProgramVersion } from './release-version.ts'

const COMMIT = '3f9c2ab'.padEnd(40, '0')

function folderWith(files: Record<string, string>): string {
  const directory = mkdtempSync(join(tmpdir(), 'version-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  for (const [name, text] of Object.entries(files)) {
    mkdirSync(dirname(join(directory, name)), { recursive: true })
    writeFileSync(join(directory, name), `${text}\n`)
  }
  return directory
}

test("a process's version and commit are read from its directory, unless those files are newer than the process", async () => {
  const directory = folderWith({
    'package.json': '{ "version": "1.4.2" }',
    '.git/HEAD': 'ref: refs/heads/main',
    '.git/refs/heads/main': COMMIT,
  })
  expect(await readProgramVersion(directory, Date.now())).toBe('1.4.2 (3f9c2ab)')
  expect(await readProgramVersion(directory, 0)).toBeUndefined()
})

test("a service cannot trick the agent into showing another file's contents as its version", async () => {
  const directory = folderWith({
    secret: COMMIT,
    VERSION: 'root:x:0',
    '.git/HEAD': 'ref: refs/heads/../../../secret',
  })
  symlinkSync(join(directory, 'secret'), join(directory, 'REVISION'))
  expect(await readProgramVersion(directory, Date.now())).toBeUndefined()
})
