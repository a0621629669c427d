/**
 * Runs a command in its own namespaces, so that all loopback addresses and ports are free, and so that
 * no process outlives the run, not even the services of a killed agent.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { constants, tmpdir } from 'node:os'
import { join } from 'node:path'
import { programPath } from '../test/harness/programs.ts'

/**
 * Runs the command. It is killed when this process exits or is killed, and immediately on SIGINT or
 * SIGTERM.
 * @param variable the environment variable that passes the command a temporary directory, which is
 * removed afterwards
 * @returns the command's exit code, or 124 if it took longer than `withinS` seconds
 */
export async function enclosed(
  argv: readonly string[],
  variable: string,
  withinS: number,
): Promise<number> {
  const directory = mkdtempSync(join(tmpdir(), 'bench-'))
  const isRoot = process.getuid?.() === 0
  const spaces = [
    programPath('unshare'),
    ...(isRoot ? [] : ['-Ur']),
    '-pfn',
    '--kill-child',
    '--mount-proc',
  ]
  // The shell stays alive as PID 1, so that it reaps orphaned processes.
  const init = ['sh', '-c', `${programPath('ip')} link set lo up && "$@"; exit $?`, 'init']
  const limited = [programPath('timeout'), '-k', '1', String(withinS), ...argv]
  const env = { ...process.env, [variable]: directory, TMPDIR: directory }
  let stopped: NodeJS.Signals | undefined
  try {
    const command = ['--pdeathsig', 'KILL', ...spaces, ...init, ...limited]
    // The extra pipe only closes once every process that inherited it has exited. Waiting for that
    // keeps killed processes, which take a moment to exit, from writing to the directory while it is
    // removed.
    const child = spawn(programPath('setpriv'), command, {
      env,
      stdio: ['ignore', 'inherit', 'inherit', 'pipe'],
    })
    child.stdio[3]?.on('data', () => undefined)
    const stop = (signal: NodeJS.Signals): void => {
      stopped = signal
      child.kill('SIGKILL')
    }
    // Don't use `once`, because Ctrl-C arrives twice: from the terminal, and forwarded by tsx.
    for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, stop)
    const [code] = (await once(child, 'close')) as [number | null]
    return stopped === undefined ? (code ?? 1) : 128 + constants.signals[stopped]
  } finally {
    rmSync(directory, { recursive: true, force: true, maxRetries: 5 })
  }
}
