import type { Clock, Timer } from './clock.ts'
import { messageOf } from './errors.ts'
import type { Log } from './log.ts'
import type { Scope } from './scope.ts'

/**
 * The delay before a failed task is retried. A task can fail temporarily, for example while HAProxy
 * restarts.
 */
const RETRY_MS = 5_000

/**
 * Returns a function that starts `task`. If the task fails, it is retried after `RETRY_MS`. Calls that
 * arrive while the task is running are merged into one additional run.
 */
export function createRetryingTrigger(
  task: () => Promise<void>,
  failureMessage: string,
  { clock, log }: { readonly clock: Clock; readonly log: Log },
  scope: Scope,
): () => void {
  let retry: Timer | undefined
  let isRunning = false
  let isWanted = false
  let isStopped = false
  let lastReason: string | undefined
  const run = async () => {
    isWanted = true
    if (isRunning) return
    isRunning = true
    retry?.cancel()
    while (isWanted && !isStopped) {
      isWanted = false
      try {
        await task()
        lastReason = undefined
      } catch (failure) {
        if (isStopped) break
        const reason = messageOf(failure)
        if (reason !== lastReason) log.warn({ reason }, `${failureMessage}; trying again`)
        lastReason = reason
        retry = clock.after(RETRY_MS, () => void run())
        break
      }
    }
    isRunning = false
  }
  scope.defer(() => {
    isStopped = true
    retry?.cancel()
  })
  return () => void run()
}
