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
 * @param lockPath is locked while the command runs. So a call waits for that of an agent that was killed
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

/** Ends the call of an earlier agent. `flock` leads its process group. */
function killHolders(lockPath: string): void {
  try {
    for (const holder of lockHolders(lockPath).map(identify))
      if (holder !== undefined) signalGroup(holder, 'SIGKILL')
  } catch (failure) {
    if (!hasCode(failure, 'ENOENT')) throw failure
  }
}
