import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { readApplication } from '../../application/index.ts'
import { remarkText } from '../../deploy/index.ts'
import { Terminal } from './terminal.ts'

function open(secrets: string[]): Terminal {
  const folder = mkdtempSync(join(tmpdir(), 'terminal-'))
  vi.stubEnv('XDG_CACHE_HOME', folder)
  onTestFinished(() => {
    vi.unstubAllEnvs()
    rmSync(folder, { recursive: true })
  })
  const application = readApplication(
    [{ path: 'muster.yaml', text: '{ name: shop, hosts: a, services: {} }' }],
    {},
  )
  return new Terminal({ ...application, secrets }, {})
}

test.each([
  ['that a program has encoded as JSON', ['say "hunter22"'], JSON.stringify('say "hunter22"'), '"***"'],
  ['every time it appears', ['hunter22'], 'hunter22, hunter22, hunter22', '***, ***, ***'],
  ['that begins with another secret', ['hunter22', 'hunter22-admin'], 'as hunter22-admin', 'as ***'],
  ['of which only one line appears', ['first line\nsecond line'], 'bad: second line', 'bad: ***'],
  ['that a build has partly colored', ['hunter22'], 'hun\x1b[31mter22', '***'],
])('a deploy masks a secret %s, both in its output and in its log', (_, secrets, text, shown) => {
  using terminal = open(secrets)
  terminal.progress(text)
  expect(terminal.sanitize(text)).toBe(shown)
  expect(readFileSync(terminal.logPath ?? '', 'utf8')).toBe(`${shown}\n`)
})

test('without a terminal, a long build periodically prints its progress', () => {
  vi.useFakeTimers()
  vi.stubEnv('TERM', 'dumb')
  const write = vi.spyOn(process.stderr, 'write').mockReturnValue(true)
  onTestFinished(() => void vi.useRealTimers().restoreAllMocks())
  using terminal = open([])
  terminal.progress('building: 12 of 90 modules', 'a')
  expect(write).not.toHaveBeenCalled()
  vi.advanceTimersByTime(30_000)
  expect(write).toHaveBeenCalledWith('a  building: 12 of 90 modules (after 30 s)\n')
})

test("a message refers to a page of the manual by a path that exists on the user's machine", () => {
  using terminal = open([])
  const text = remarkText({ code: 'no-cluster-key', host: 'a' }, terminal.wording)
  expect(existsSync(/ (\/.*\.md)/.exec(text)?.[1] ?? '')).toBe(true)
})
