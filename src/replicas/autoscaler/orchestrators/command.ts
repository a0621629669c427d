import {
  type Clock,
  hasCode,
  identifyProcess,
  findLockHolders,
  runHook,
  shellQuote,
  signalGroup,
} from '../../../base/tools/index.ts'
import type { Orchestrator } from './orchestrator.ts'

/**
 * Returns an orchestrator that runs a command line with `sh`, as the agent's user.
 * @param lockPath a file that is locked while the command runs, so that a new call waits for any
 *   command that a killed agent left running
 */
export function createCommandOrchestrator(
  command: string,
  pool: string,
  lockPath: string,
  clock: Clock,
): Orchestrator {
  // `--close` prevents a program that the command leaves in the background from keeping the lock. The
  // umask restricts the file to the agent's user, because anyone who can open the file can hold the
  // lock.
  const lock = shellQuote(lockPath)
  const locked = `(umask 077 && : >>${lock}) && exec flock --close ${lock} /bin/sh -c ${shellQuote(command)}`
  return {
    async scaleTo(replicas, signal) {
      const env = { SCALE_POOL: pool, SCALE_REPLICAS: String(replicas) }
      // The caller aborts the signal after `scale.timeout`.
      const problem = await runHook({ command: locked, env, signal, timeoutMs: Infinity }, clock)
      if (problem === undefined) return
      if (signal.aborted) killLockHolders(lockPath)
      throw new Error(problem)
    },
  }
}

/**
 * Kills the command that a previous agent left running. The lock is held by `flock`, which is the
 * leader of the command's process group.
 */
function killLockHolders(lockPath: string): void {
  try {
    for (const holder of findLockHolders(lockPath).map(identifyProcess))
      if (holder !== undefined) signalGroup(holder, 'SIGKILL')
  } catch (failure) {
    if (!hasCode(failure, 'ENOENT')) throw failure
  }
}
