/** Runs a Python program in a cgroup of its own, which the kernel can freeze. Requires root. */
import { spawn } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs'
import { withFrozen } from '../../src/host/supervisor/drivers/freezer.ts'
import { findCgroupRoot } from '../../src/host/supervisor/drivers/process/slices.ts'
import type { LiveFiles } from '../../src/host/volumes/index.ts'
import { until } from './wait.ts'

/** Starts the program, and waits for its first output. It is also killed if this process dies. */
export async function startFreezableProgram(applicationFolder: string, cwd: string, program: string) {
  const scope = `muster-test-${randomUUID()}`
  const cgroup = `${findCgroupRoot()}/${scope}`
  mkdirSync(cgroup)
  const child = spawn('setpriv', ['--pdeathsig', 'KILL', 'python3', '-uc', `input()\n${program}`], {
    cwd,
    stdio: ['pipe', 'pipe', 'inherit'],
  })
  const readEvents = () => readFileSync(`${cgroup}/cgroup.events`, 'utf8')
  writeFileSync(`${cgroup}/cgroup.procs`, String(child.pid))
  child.stdin.write('\n')
  await once(child.stdout, 'data')
  const targets = { applicationFolder, scopes: [scope], containers: [] }
  /** The duration of each freeze, in milliseconds. */
  const freezes: number[] = []
  const freeze: LiveFiles['freeze'] = async work => {
    const startMs = performance.now()
    await withFrozen(targets, work)
    freezes.push(performance.now() - startMs)
  }
  const stop = async () => {
    child.kill('SIGKILL')
    await until(() => readEvents().includes('populated 0'))
    rmdirSync(cgroup)
  }
  return {
    targets,
    freeze,
    freezes,
    isFrozen: () => readEvents().includes('frozen 1'),
    [Symbol.asyncDispose]: stop,
  }
}
