import {
  type Clock,
  hasCode,
  identify,
  lockHolders,
  runHook,
  shellQuote,
  signalGroup,
} from '../../../base/tools/index.ts'
import type { Orchestrator } from './orchestrator.ts'

/**
 * Returns an orchestrator that runs a command line with `sh`, as the agent's user.
 * @param lockPath a file that is locked while the command runs. So a new call waits if the command of a
 * killed agent still runs
 */
export function commandOrchestrator(
  command: string,
  pool: string,
  lockPath: string,
  clock: Clock,
): Orchestrator {
  // With --close, a program that the command leaves in the background does not keep the lock.
  // Whoever can open the file can hold the lock, so only the agent's user may.
  const lock = shellQuote(lockPath)
  const locked = `(umask 077 && : >>${lock}) && exec flock --close ${lock} /bin/sh -c ${shellQuote(command)}`
  return {
    async scaleTo(replicas, signal) {
      const env = { SCALE_POOL: pool, SCALE_REPLICAS: String(replicas) }
      // The caller aborts the signal after `scale.timeout`.
      const problem = await runHook({ command: locked, env, signal, timeoutMs: Infinity }, clock)
      if (problem === undefined) return
      if (signal.aborted) killHolders(lockPath)
      throw new Error(problem)
    },
  }
}

/**
 * Kills the command that an earlier agent has left running. The lock's holder is `flock`, which leads
 * the command's process group.
 */
function killHolders(lockPath: string): void {
  try {
    for (const holder of lockHolders(lockPath).map(identify))
      if (holder !== undefined) signalGroup(holder, 'SIGKILL')
  } catch (failure) {
    if (!hasCode(failure, 'ENOENT')) throw failure
  }
}
