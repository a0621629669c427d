import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { Terminal } from './terminal.ts'

test.each([
  ['each time that it appears', ['hunter22'], 'hunter22, hunter22, hunter22', '***, ***, ***'],
  ['that begins with another one', ['hunter22', 'hunter22-admin'], 'as hunter22-admin', 'as ***'],
  ['of which only one line appears', ['first line\nsecond line'], 'bad: second line', 'bad: ***'],
  ['that a build has coloured in part', ['hunter22'], 'hun\x1b[31mter22', '***'],
])('a deploy hides a secret %s, also in its log', (_, secrets, text, shown) => {
  const folder = mkdtempSync(join(tmpdir(), 'terminal-'))
  vi.stubEnv('XDG_CACHE_HOME', folder)
  onTestFinished(() => {
    vi.unstubAllEnvs()
    rmSync(folder, { recursive: true })
  })
  const terminal = new Terminal('shop', [], {})
  terminal.hide(secrets)
  terminal.progress(text)
  expect(terminal.safe(text)).toBe(shown)
  expect(readFileSync(terminal.logPath ?? '', 'utf8')).toBe(`${shown}\n`)
})
