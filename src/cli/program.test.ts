import { execFile } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { MUSTER } from '../../lab/harness/programs.ts'

test('muster up reads muster.yaml of the current directory', async () => {
  const cwd = mkdtempSync(join(tmpdir(), 'up-'))
  onTestFinished(() => rmSync(cwd, { recursive: true }))
  writeFileSync(join(cwd, 'muster.yaml'), 'nonsense: 1\n')
  const error = await new Promise(done => {
    execFile(process.execPath, [MUSTER, 'up'], { cwd }, (_failure, _output, text) => done(text))
  })
  expect(error).toContain('muster.yaml:1:1: unknown key "nonsense"')
})
