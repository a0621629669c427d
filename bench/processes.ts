/**
 * Kills processes that aren't the benchmark's children. HAProxy outlives Muster's agent, and runs as a
 * daemon in the hand-made setup.
 */
import { readdirSync, readFileSync } from 'node:fs'
import { eventually } from '../test/harness/wait.ts'

/**
 * Kills every process that has a command-line argument containing all of `texts`, and waits for them to
 * exit. Only processes in the benchmark's own PID namespace are visible.
 */
export async function killAll(...texts: readonly string[]): Promise<void> {
  await eventually(
    () => {
      const pids = pidsOf(texts)
      for (const pid of pids) kill(pid)
      return pids.length
    },
    left => left === 0,
  )
}

function pidsOf(texts: readonly string[]): number[] {
  return readdirSync('/proc')
    .filter(name => /^\d+$/.test(name))
    .filter(pid => wordsOf(pid).some(word => texts.every(text => word.includes(text))))
    .map(Number)
}

/** Returns a process's command-line arguments, or an empty list if it has already exited. */
function wordsOf(pid: string): string[] {
  try {
    return readFileSync(`/proc/${pid}/cmdline`, 'utf8').split('\0')
  } catch {
    return []
  }
}

function kill(pid: number): void {
  try {
    process.kill(pid, 'SIGKILL')
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ESRCH') throw error // ESRCH: it has already exited
  }
}
