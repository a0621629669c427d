import { spawn } from 'node:child_process'
import { readdirSync, readFileSync, rmSync } from 'node:fs'
import {
  type Clock,
  identifyProcess,
  type ProcessIdentity,
  signalProcess,
  sleep,
} from '../../base/tools/index.ts'

/**
 * An environment variable that is set in every process that a demo starts, directly or indirectly, so
 * that those processes can be found and killed.
 */
export const DEMO_MARKER_ENV = 'DEMO_RUN_OF_MUSTER'
const SWEEP_MS_MAX = 5000
const SWEEP_EVERY_MS = 50

/** Kills all processes of the demo with the ID `run`, and deletes its directory. */
export async function cleanUpDemo(run: string, directory: string, clock: Clock): Promise<void> {
  await killMarkedProcesses(run, clock)
  rmSync(directory, { recursive: true, force: true, maxRetries: 3 })
}

/**
 * Kills all processes whose `DEMO_MARKER_ENV` environment variable equals `run`, including orphaned
 * ones.
 */
export async function killMarkedProcesses(run: string, clock: Clock): Promise<void> {
  const untilMs = clock.nowMs() + SWEEP_MS_MAX
  for (;;) {
    const found = findProcessesWithEnv(DEMO_MARKER_ENV, run)
    if (found.length === 0 || clock.nowMs() > untilMs) break
    for (const identity of found) signalProcess(identity, 'SIGKILL')
    await sleep(clock, SWEEP_EVERY_MS)
  }
}

/** Finds the processes that have the environment variable `name` set to `value`. */
export function findProcessesWithEnv(name: string, value: string): ProcessIdentity[] {
  const mark = `${name}=${value}`
  return readdirSync('/proc')
    .filter(name => /^\d+$/.test(name))
    .flatMap(name => {
      // Identify the process first, so that a reused PID is never signaled.
      const identity = identifyProcess(Number(name))
      return identity !== undefined && readEnvironment(name).includes(mark) ? [identity] : []
    })
}

function readEnvironment(pid: string): string[] {
  try {
    return readFileSync(`/proc/${pid}/environ`, 'utf8').split('\0')
  } catch {
    return [] // The process has exited, or belongs to another user.
  }
}

/**
 * Starts a guard process that cleans up the demo when this process exits, even after `kill -9`. The
 * guard detects the exit because the kernel closes its standard input.
 * @returns A function that stops the guard. The guard still runs its cleanup, but should find nothing
 *   left.
 */
export function startCleanupGuard(program: string, run: string, directory: string): () => void {
  const guard = spawn(process.execPath, [program, 'demo', GUARD_FLAG, run, directory], {
    detached: true,
    stdio: ['pipe', 'ignore', 'ignore'],
  })
  guard.on('error', () => {}) // Ignore errors, because the guard is only needed if the demo gets `kill -9`.
  guard.stdin.on('error', () => {})
  guard.unref()
  return () => void guard.stdin.end()
}

export const GUARD_FLAG = '--guard'

/**
 * Runs the guard process, which waits until its standard input is closed and then cleans up the demo.
 */
export async function runCleanupGuard(run: string, directory: string, clock: Clock): Promise<void> {
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.on(signal, () => {})
  await new Promise<void>(resolve =>
    process.stdin
      .on('end', resolve)
      .on('error', () => resolve())
      .resume(),
  )
  await cleanUpDemo(run, directory, clock)
}
