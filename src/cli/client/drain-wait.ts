import { AgentUnreachableError, type DrainList, type DrainReport } from '../../cluster/api/index.ts'
import { type Clock, poll, printable } from '../../base/tools/index.ts'
import { joinNames, describeDrainProgress } from '../output/drain-text.ts'
import { EXIT } from '../output/exit.ts'
import { isAgentStarting } from './agent-state.ts'

const POLL_MS = 2_000
/** The pause before the first poll. It is short, because most drains are complete almost at once. */
const FIRST_POLL_MS = 250

export interface DrainWaitOptions {
  readonly waitMs: number
  /** Aborted by Ctrl-C. */
  readonly signal: AbortSignal
  readonly clock: Clock
  readonly printMessage: (text: string) => void
  /**
   * Requests the list of a server's drains from the agent.
   * @throws the errors of `apiRequest`
   */
  readonly requestDrains: (target: Pick<DrainReport, 'server' | 'pool'>) => Promise<DrainList>
}

/** The state of a drain at the moment when the command stops waiting for it. */
export interface DrainOutcome {
  /** The newest report. */
  readonly drain: DrainReport
  /** Why the last request didn't return a newer report. */
  readonly problem?: string
}

/**
 * Prints the progress of a drain every 2 s, until the drain completes or is undone, the wait times out,
 * or the user presses Ctrl-C. The drain is stored in the cluster, so the local agent can restart in the
 * meantime.
 */
export async function waitForDrain(
  drain: DrainReport,
  options: DrainWaitOptions,
): Promise<DrainOutcome> {
  const { waitMs: timeoutMs, signal, clock, printMessage } = options
  let current: DrainOutcome = { drain }
  const hasEnded = async () => {
    const next = await refreshDrain(current.drain, options)
    if (next.problem !== undefined && next.problem !== current.problem)
      printMessage(`${next.problem}; ${drainStaysActiveText(next.drain)}; asking again`)
    if (next.problem === undefined && isPending(next.drain))
      printMessage(describeDrainProgress(next.drain))
    current = next
    return !isPending(next.drain)
  }
  if (isPending(drain) && timeoutMs > 0)
    await poll(hasEnded, { firstPauseMs: FIRST_POLL_MS, pauseMs: POLL_MS, timeoutMs, signal, clock })
  return current
}

/**
 * Returns the command's exit status: 0 if the drain is complete, 1 if somebody undid it, and 5 if it is
 * still in progress.
 */
export function drainExitCode({ done, takenBack }: DrainReport): number {
  if (takenBack) return EXIT.failed
  return done ? EXIT.ok : EXIT.timedOut
}

/**
 * Returns a message telling the user that the drain stays active on the load balancers after the
 * command exits.
 */
export function drainStaysActiveText({ server, balancers }: DrainReport): string {
  const names = balancers.filter(({ confirmed }) => confirmed).map(({ name }) => name)
  const list = names.length === 0 ? '' : ` (${joinNames(names)})`
  return `the drain of ${printable(server)} stays active on every load balancer${list}`
}

function isPending({ done, takenBack }: DrainReport): boolean {
  return !done && !takenBack
}

async function refreshDrain(previous: DrainReport, options: DrainWaitOptions): Promise<DrainOutcome> {
  try {
    const { drains, answered } = await options.requestDrains(previous)
    const drain = drains.find(({ pool }) => pool === previous.pool)
    if (drain !== undefined) return { drain }
    // The drain is no longer listed. If one of the load balancers in the previous report has responded
    // without listing it, somebody undid the drain. If none of them has responded, the local agent may
    // have restarted and not discovered the load balancers yet.
    const isUndone = previous.balancers.some(({ name }) => answered.includes(name))
    if (isUndone) return { drain: { ...previous, takenBack: true } }
    return { drain: previous, problem: 'no load balancer has reported its progress yet' }
  } catch (failure) {
    if (options.signal.aborted) return { drain: previous }
    if (failure instanceof AgentUnreachableError)
      return { drain: previous, problem: 'the local agent is not responding' }
    if (isAgentStarting(failure)) return { drain: previous, problem: 'the local agent is starting' }
    throw failure
  }
}
