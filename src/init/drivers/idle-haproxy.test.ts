// @module-tag haproxy
import { type ChildProcess, spawn } from 'node:child_process'
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { stopIdleHaproxy } from './idle-haproxy.ts'

/** The `haproxy.cfg` in Debian's package has the same sections. */
const DEFAULT = 'global\n  stats timeout 30s\n\ndefaults\n  mode http\n  timeout client 5s\n'

test("muster init stops the package's haproxy.service, unless it is configured to serve something", async () => {
  const directory = mkdtempSync(join(tmpdir(), 'muster-idle-'))
  const config = join(directory, 'haproxy.cfg')
  const master = join(directory, 'master.sock')
  let haproxy: ChildProcess | undefined
  onTestFinished(() => {
    haproxy?.kill()
    vi.unstubAllEnvs()
    rmSync(directory, { recursive: true })
  })
  vi.stubEnv('PATH', [directory, process.env['PATH'], '/usr/sbin'].join(delimiter))

  /** Starts HAProxy the way systemd does, and returns whether `muster init` stops it. */
  const isStopped = async (text: string) => {
    writeFileSync(config, text)
    rmSync(master, { force: true })
    const running = spawn('haproxy', ['-W', '-S', master, '-f', config], { detached: true })
    haproxy = running
    let output = ''
    running.stderr.on('data', (chunk: Buffer) => (output += chunk.toString()))
    await vi.waitFor(() => expect(output).toContain('Loading success'), { timeout: 30_000 })
    const systemctl = `[ "$1" = show ] && echo MainPID=${running.pid} || echo "$*" >${directory}/done`
    writeFileSync(join(directory, 'systemctl'), `#!/bin/sh\n${systemctl}\n`, { mode: 0o755 })
    const response = await stopIdleHaproxy()
    running.kill()
    expect(existsSync(join(directory, 'done'))).toBe(response)
    rmSync(join(directory, 'done'), { force: true })
    return response
  }
  const site = `frontend www\n  bind unix@${join(directory, 'www.sock')}\n`
  expect([await isStopped(DEFAULT), await isStopped(DEFAULT + site)]).toEqual([true, false])
  writeFileSync(join(directory, 'systemctl'), '#!/bin/sh\necho MainPID=0\n')
  expect(await stopIdleHaproxy()).toBe(false)
})
