import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { chmodSync, existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { type Clock, systemClock } from '../../base/index.ts'
import { Syslog } from './syslog.ts'

/** `close` waits a second for `logger`. A busy machine may need longer to start it. */
const patient: Clock = { ...systemClock, after: (_, run) => systemClock.after(60_000, run) }

/** Puts a `logger` that runs this script before all others in PATH. */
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

test('logger gets all lines with facility and Serf’s severity, and without date and level', async () => {
  const directory = withLogger('echo "$@" > "$0.args"; cat > "$0.lines"')
  const syslog = new Syslog(16, { clock: patient })
  const reasons: string[] = []
  syslog.onFailure = reason => reasons.push(reason)
  for (const level of [10, 20, 30, 40, 50])
    syslog.write(level, JSON.stringify({ level, time: 0, room: 'serf', msg: 'said\nso', n: 1 }))
  await syslog.close()
  expect(readFileSync(join(directory, 'logger.args'), 'utf8')).toBe(
    `--prio-prefix --tag serf --id=${process.pid}\n`,
  )
  const lines = [135, 134, 133, 132, 131].map(priority => `<${priority}>serf: said\\x0aso n=1\n`)
  expect(readFileSync(join(directory, 'logger.lines'), 'utf8')).toBe(lines.join(''))
  expect(reasons).toEqual([]) // the end of `logger` after `close` is no failure
})

test('a logger that ends at once is reported once, and restarted after ten seconds', async () => {
  const directory = withLogger('echo run >> "$0.runs"; exit 3')
  let nowMs = 0
  const syslog = new Syslog(16, { clock: { ...patient, nowMs: () => nowMs } })
  const reasons: string[] = []
  const first = new Promise<void>(resolve => {
    syslog.onFailure = reason => {
      reasons.push(reason)
      resolve()
    }
  })
  const record = JSON.stringify({ msg: 'x' })
  syslog.write(30, record)
  await first
  for (let i = 0; i < 9; i++) {
    nowMs += 1_000
    syslog.write(30, record)
  }
  expect(readFileSync(join(directory, 'logger.runs'), 'utf8')).toBe('run\n')
  nowMs += 1_000
  syslog.write(30, record)
  await syslog.close()
  expect(existsSync(join(directory, 'logger.runs'))).toBe(true)
  expect(readFileSync(join(directory, 'logger.runs'), 'utf8')).toBe('run\nrun\n')
  expect(reasons).toEqual(['logger ended with 3'])
})

/** Runs statements in a new process, where `syslog` prints its failures. @returns the output */
async function alone(shell: string, statements: string): Promise<string> {
  const here = (path: string) => JSON.stringify(resolve(import.meta.dirname, path))
  const program = `
    const { openSync } = await import('node:fs'); await import('node:child_process')
    const { Syslog } = await import(${here('syslog.ts')}); const { systemClock } = await import(${here('../../base/index.ts')})
    const syslog = new Syslog(16, { clock: systemClock })
    syslog.onFailure = reason => process.stdout.write(reason + '\\n')
    ${statements}`
  const child = spawn('sh', ['-c', shell, process.execPath, program], {
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  let printed = ''
  child.stdout.on('data', chunk => {
    printed += String(chunk)
  })
  await once(child, 'close')
  return printed
}

test('a logger that reads nothing is reported once, and at most a mebibyte waits for it', async () => {
  const directory = withLogger('echo $$ > "$0.pid"; exec sleep 600')
  const printed = await alone(
    NODE,
    `for (let i = 0; i < 30_000; i++) syslog.write(30, JSON.stringify({ msg: 'x'.repeat(100) })); await syslog.close()`,
  )
  const path = join(directory, 'logger.pid')
  const pid = await vi.waitUntil(() => existsSync(path) && Number(readFileSync(path, 'utf8')), 60_000)
  process.kill(pid)
  expect(printed).toBe('logger is too slow: more than 1 MiB is waiting\n')
})

test('without a free file descriptor for logger, lines are lost and nothing is thrown', async () => {
  const fill = `try { for (;;) openSync('/dev/null') } catch {}`
  const printed = await alone(
    `ulimit -n 64; ${NODE}`,
    `${fill}; syslog.write(30, '{"msg":"x"}'); await null`,
  )
  expect(printed).toMatch(/^spawn .*EMFILE\n$/)
})

const NODE = 'exec "$0" --import tsx --input-type=module --eval "$1"'
