import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { chmodSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { type Clock, systemClock } from '../../base/tools/index.ts'
import { Syslog } from './syslog.ts'

/**
 * A clock that extends every timeout to 60 s. `close` only waits one second for `logger`, and a busy
 * machine may take longer to start it.
 */
const longTimeouts: Clock = { ...systemClock, after: (_, run) => systemClock.after(60_000, run) }

/** Creates a fake `logger` command that runs `script`, and puts it first in PATH. */
function withLogger(script: string): string {
  const directory = mkdtempSync(join(tmpdir(), 'syslog-'))
  writeFileSync(join(directory, 'logger'), `#!/bin/sh\n${script}\n`)
  chmodSync(join(directory, 'logger'), 0o755)
  const path = process.env['PATH']
  process.env['PATH'] = `${directory}:${path}`
  onTestFinished(() => {
    process.env['PATH'] = path
    rmSync(directory, { recursive: true, force: true })
  })
  return directory
}

test('logger gets every line with the facility and Serf’s severity, but without the date and level', async () => {
  const directory = withLogger('echo "$@" > "$0.args"; cat > "$0.lines"')
  const syslog = new Syslog(16, { clock: longTimeouts })
  const reasons: string[] = []
  syslog.onFailure = reason => reasons.push(reason)
  for (const level of [10, 20, 30, 40, 50])
    syslog.write(level, JSON.stringify({ level, time: 0, component: 'serf', msg: 'said\nso', n: 1 }))
  await syslog.close()
  expect(readFileSync(join(directory, 'logger.args'), 'utf8')).toBe(
    `--prio-prefix --tag serf --id=${process.pid} --size 8192 --socket-errors=on\n`,
  )
  const lines = [135, 134, 133, 132, 131].map(priority => `<${priority}>serf: said\\x0aso n=1\n`)
  expect(readFileSync(join(directory, 'logger.lines'), 'utf8')).toBe(lines.join(''))
  expect(reasons).toEqual([]) // It isn't a failure when `logger` exits after `close`.
})

test('a logger that exits immediately is reported once, and the next logger gets its lines', async () => {
  const directory = withLogger('[ -e "$0.ran" ] || { touch "$0.ran"; exit 3; }; cat > "$0.lines"')
  // Extends all timers to 60 s, except for the short pause between two polls of the log.
  const after: Clock['after'] = (ms, run) => systemClock.after(ms < 1_000 ? ms : 60_000, run)
  const syslog = new Syslog(16, { clock: { ...systemClock, after } })
  const reasons: string[] = []
  syslog.onFailure = reason => reasons.push(reason)
  syslog.write(30, JSON.stringify({ msg: 'x' }))
  await vi.waitUntil(() => reasons.length > 0, 60_000)
  await syslog.close()
  expect(readFileSync(join(directory, 'logger.lines'), 'utf8')).toBe('<133>agent: x\n')
  expect(reasons).toEqual(['logger exited with 3'])
})

test("a service's long log line cannot choose its own syslog priority, and loses no characters when it is split", async () => {
  const real = 'PATH=${PATH#*:} exec logger "$@" --no-act --socket-errors=off --stderr 2> "$0.sent"'
  const directory = withLogger(real)
  const syslog = new Syslog(16, { clock: longTimeouts })
  const msg = `${'<0>'.repeat(6_000)}${'é'.repeat(3_000)}`
  for (const service of ['a', 'ab', 'abc']) syslog.write(30, JSON.stringify({ service, msg }))
  await syslog.close()
  const sent = readFileSync(join(directory, 'logger.sent'), 'utf8').trim().split('\n')
  expect(sent.filter(message => !message.startsWith('<133>'))).toEqual([])
  expect(sent.map(message => message.replace(/^.*?\]: /, '')).join('')).toBe(
    `service a: ${msg}service ab: ${msg}service abc: ${msg}`,
  )
})

/**
 * Runs `statements` in a new process that has a `syslog` variable, whose failures are printed to
 * stdout.
 * @returns the process's stdout
 */
async function alone(statements: string): Promise<string> {
  const here = (path: string) => JSON.stringify(resolve(import.meta.dirname, path))
  const program = `
    const { openSync } = await import('node:fs'); const { execSync } = await import('node:child_process')
    const { Syslog } = await import(${here('syslog.ts')}); const { systemClock } = await import(${here('../../base/tools/index.ts')})
    const syslog = new Syslog(16, { clock: systemClock })
    syslog.onFailure = reason => process.stdout.write(reason + '\\n')
    ${statements}`
  const child = spawn(process.execPath, ['--import=tsx', '--input-type=module', '--eval', program], {
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  let printed = ''
  child.stdout.on('data', chunk => {
    printed += String(chunk)
  })
  await once(child, 'close')
  return printed
}

test('a logger that reads nothing is reported once, and at most 1 MiB is buffered for it', async () => {
  withLogger('exec sleep 600')
  const printed = await alone(
    `for (let i = 0; i < 30_000; i++) syslog.write(30, JSON.stringify({ msg: 'x'.repeat(100) })); await syslog.close()`,
  )
  expect(printed).toBe('the logger command is too slow: its backlog of log lines exceeds 1 MiB\n')
})

test('without a free file descriptor for logger, lines are lost and nothing is thrown', async () => {
  // The limit is lowered after the imports, because Node's module loader may open more than 64 files at
  // once.
  const fill = `execSync('prlimit --nofile=64 --pid ' + process.pid); try { for (;;) openSync('/dev/null') } catch {}`
  const printed = await alone(`${fill}; syslog.write(30, '{"msg":"x"}'); await syslog.close()`)
  expect(printed).toMatch(/^spawn .*EMFILE\n$/)
})
