/** Programs that write to a directory while it is copied, in a cgroup that the kernel can freeze. */
import { spawn } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs'
import { onTestFinished } from 'vitest'
import { withFrozen } from '../../src/host/supervisor/drivers/freezer.ts'
import { findCgroupRoot } from '../../src/host/supervisor/drivers/process/slices.ts'
import type { AppDirectory, LiveFiles } from '../../src/host/volumes/index.ts'
import { until } from '../harness/wait.ts'

/** Returns the files of a volume that nothing writes to. */
export function idleFiles(directory: AppDirectory): LiveFiles {
  return { directories: { '.': directory }, freeze: () => Promise.reject(new Error('needless freeze')) }
}

/** Starts a Python program, and waits for its first output. It is killed when the test or its process ends. */
export async function startWriter(applicationFolder: string, cwd: string, program: string) {
  const scope = `muster-test-${randomUUID()}`
  const cgroup = `${findCgroupRoot()}/${scope}`
  mkdirSync(cgroup)
  const child = spawn('setpriv', ['--pdeathsig', 'KILL', 'python3', '-uc', `input()\n${program}`], {
    cwd,
    stdio: ['pipe', 'pipe', 'inherit'],
  })
  const readEvents = () => readFileSync(`${cgroup}/cgroup.events`, 'utf8')
  onTestFinished(async () => {
    child.kill('SIGKILL')
    await until(() => readEvents().includes('populated 0'))
    rmdirSync(cgroup)
  })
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
  return { targets, freeze, freezes, isFrozen: () => readEvents().includes('frozen 1') }
}
