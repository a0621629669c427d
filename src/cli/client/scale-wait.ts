import {
  AgentUnreachableError,
  apiRequest,
  NotFoundError,
  type ScaleList,
} from '../../cluster/api/index.ts'
import { poll, printable, systemClock } from '../../base/tools/index.ts'
import { printMessage } from '../output/output.ts'
import { isAgentStarting } from './agent-state.ts'

type ScaleState = ScaleList['scale'][number]

/**
 * The reason why the wait for replicas ended. `overruled` means that somebody set a different replica
 * count in the meantime.
 */
export type ScaleWaitOutcome = 'done' | 'blocked' | 'overruled' | 'timed-out' | 'interrupted'

export interface ScaleGoal {
  readonly name: string
  /**
   * The number of replicas to wait for. If undefined, the wait follows the cluster's current desired
   * count.
   */
  readonly number?: number | undefined
}

const POLL_MS = 500
/**
 * If no host can start a replica for this long, the wait ends as `blocked`. A briefer lack of capacity
 * is normal while a replica is stopping.
 */
const BLOCKED_MS = 3_000

/**
 * Prints the progress until the desired number of replicas is serving. The wait continues if the local
 * agent restarts, because each host starts and stops its own replicas.
 * @returns `end`, the reason why the wait ended, and `state`, the last state that the agent reported
 */
export async function waitForReplicaCount(
  socket: string,
  goal: ScaleGoal,
  waitMs: number,
  signal: AbortSignal,
): Promise<{ readonly end: ScaleWaitOutcome; readonly state: ScaleState | undefined }> {
  let state: ScaleState | undefined
  let lastUnblockedMs = systemClock.nowMs()
  let printed = ''
  const findEnd = async (): Promise<ScaleWaitOutcome | undefined> => {
    const next = await fetchScaleState(socket, goal.name, signal)
    state = next ?? state
    if (next !== undefined && goal.number !== undefined && next.desired !== goal.number)
      return 'overruled'
    if (next !== undefined && next.serving === next.desired && next.starting === 0) return 'done'
    if (next?.isBlocked !== true) lastUnblockedMs = systemClock.nowMs()
    if (systemClock.nowMs() - lastUnblockedMs >= BLOCKED_MS) return 'blocked'
    const progress =
      next === undefined ? 'the local agent is unable to report progress; retrying' : progressText(next)
    if (progress !== printed && !signal.aborted) printMessage(printable(`${goal.name}: ${progress}`))
    printed = progress
    return undefined
  }
  const end = await poll(findEnd, { pauseMs: POLL_MS, timeoutMs: waitMs, signal })
  return { end: end ?? (signal.aborted ? 'interrupted' : 'timed-out'), state }
}

function progressText({ serving, starting, desired }: ScaleState): string {
  if (serving > desired) return `${serving} serving, ${serving - desired} to be drained`
  return `${serving} of ${desired} serving${starting > 0 ? `, ${starting} starting` : ''}`
}

/**
 * Requests a service's replica counts from the agent. Returns undefined while the agent is unreachable,
 * is starting, or doesn't know the service yet.
 */
async function fetchScaleState(
  socket: string,
  service: string,
  signal: AbortSignal,
): Promise<ScaleState | undefined> {
  try {
    return (await apiRequest(socket, 'GET /v1/scale', { service }, signal)).scale[0]
  } catch (failure) {
    if (
      signal.aborted ||
      isAgentStarting(failure) ||
      failure instanceof AgentUnreachableError ||
      failure instanceof NotFoundError
    )
      return undefined
    throw failure
  }
}
