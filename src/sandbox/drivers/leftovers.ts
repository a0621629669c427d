import { spawn } from 'node:child_process'
import { readdirSync, readFileSync, rmSync } from 'node:fs'
import {
  type Clock,
  identify,
  type ProcessIdentity,
  signalProcess,
  sleep,
} from '../../base/tools/index.ts'

/**
 * An environment variable of every process that a demo starts, directly or not. It identifies
 * them.
 */
export const MARK = 'DEMO_RUN_OF_MUSTER'
const SWEEP_MS_MAX = 5000
const SWEEP_EVERY_MS = 50

/** Kills all processes of the demo `run`, and removes the directory. */
export async function sweep(run: string, directory: string, clock: Clock): Promise<void> {
  await killMarked(run, clock)
  rmSync(directory, { recursive: true, force: true, maxRetries: 3 })
}

/** Kills all processes that have `run` as their `MARK`, even those that have lost their parent. */
export async function killMarked(run: string, clock: Clock): Promise<void> {
  const untilMs = clock.nowMs() + SWEEP_MS_MAX
  for (;;) {
    const found = processesWith(MARK, run)
    if (found.length === 0 || clock.nowMs() > untilMs) break
    for (const identity of found) signalProcess(identity, 'SIGKILL')
    await sleep(clock, SWEEP_EVERY_MS)
  }
}

/** The processes that have this variable in their environment. */
export function processesWith(name: string, value: string): ProcessIdentity[] {
  const mark = `${name}=${value}`
  return readdirSync('/proc')
    .filter(name => /^\d+$/.test(name))
    .flatMap(name => {
      const identity = identify(Number(name)) // identified before the check, so that a reused pid is not signalled
      return identity !== undefined && environmentOf(name).includes(mark) ? [identity] : []
    })
}

function environmentOf(pid: string): string[] {
  try {
    return readFileSync(`/proc/${pid}/environ`, 'utf8').split('\0')
  } catch {
    return [] // the process has ended, or belongs to another user
  }
}

/**
 * Starts a second process that cleans up when this one ends, even by kill -9. The kernel then
 * closes the second process's standard input.
 * @returns a function that ends the second process. It also cleans up then, but should find
 * nothing
 */
export function startGuard(program: string, run: string, directory: string): () => void {
  const guard = spawn(process.execPath, [program, 'demo', GUARD_FLAG, run, directory], {
    detached: true,
    stdio: ['pipe', 'ignore', 'ignore'],
  })
  guard.on('error', () => {}) // without the guard, processes are left only after kill -9 of the demo
  guard.stdin.on('error', () => {})
  guard.unref()
  return () => void guard.stdin.end()
}

export const GUARD_FLAG = '--guard'

/** The guard's work: waits until its standard input ends, then cleans up. */
export async function runGuard(run: string, directory: string, clock: Clock): Promise<void> {
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.on(signal, () => {})
  await new Promise<void>(resolve =>
    process.stdin
      .on('end', resolve)
      .on('error', () => resolve())
      .resume(),
  )
  await sweep(run, directory, clock)
}
