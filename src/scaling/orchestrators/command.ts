import { hasCode, hideSecrets, identify, lockHolders, signalGroup } from '../../base/index.ts'
import { runScript } from '../../handlers/index.ts'
import { quoteLine } from '../../messages/index.ts'
import type { Orchestrator } from './orchestrator.ts'

/**
 * Returns an orchestrator that runs a command line with `sh`, as the agent's user.
 * @param lockPath is locked while the command runs. So a call waits for that of an agent that was killed
 */
export function commandOrchestrator(command: string, pool: string, lockPath: string): Orchestrator {
  // With --close, a program that the command leaves in the background does not keep the lock.
  // Whoever can open the file can hold the lock, so only the agent's user may.
  const lock = quoted(lockPath)
  const script = `(umask 077 && : >>${lock}) && exec flock --close ${lock} /bin/sh -c ${quoted(command)}`
  return {
    async scaleTo(replicas, signal) {
      const env = { SCALE_POOL: pool, SCALE_REPLICAS: String(replicas) }
      const running = runScript({ script, env, input: new Uint8Array() })
      const kill = () => {
        running.kill('SIGKILL')
        killHolders(lockPath)
      }
      signal.addEventListener('abort', kill)
      const result = await running.ended.finally(() => signal.removeEventListener('abort', kill))
      if (result.exitStatus === 0) return
      const how = result.signal ?? `exit status ${result.exitStatus}`
      const lastLine = Buffer.from(result.output).toString().trim().split('\n').at(-1) ?? ''
      const words = [signal.aborted ? String(signal.reason) : how, quoteLine(hideSecrets(lastLine))]
      throw new Error(words.filter(Boolean).join(': '))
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

function quoted(word: string): string {
  return `'${word.replaceAll("'", "'\\''")}'`
}
