import {
  AgentUnreachableError,
  apiRequest,
  ApiResponseError,
  type RolloutReport,
} from '../../api/index.ts'
import { messageOf, sleep, systemClock } from '../../base/index.ts'
import { printMessage } from '../output/output.ts'
import { printable } from '../output/table.ts'

const POLL_MS = 500
/** Maximum time in one of the states in `WAITING`. */
const PATIENCE_MS = 60_000

/**
 * In these states, nothing goes on by itself: another server has to come back, balancers do not
 * confirm the new instance, or the agent does not answer.
 */
const WAITING = ['turn-waits', 'rollout-entering', 'silent']

interface RolloutTarget {
  readonly socket: string
  readonly service: string
  /** Another host. Default: this one. */
  readonly node?: string
}

/** The outcome of a replacement. `stuck`: nothing has failed, but nothing goes on either. */
export type RolloutOutcome = Omit<RolloutReport, 'state'> & {
  readonly state: RolloutReport['state'] | 'stuck'
}

/**
 * Waits until a service's new instance takes traffic, or has failed, and prints the progress. The
 * replacement goes on without this command, so the agent may restart meanwhile.
 * @param signal aborted by Ctrl-C. Then the state of the result is `running`
 */
export async function waitForRollout(
  target: RolloutTarget,
  signal: AbortSignal,
  isQuiet = false,
): Promise<RolloutOutcome> {
  let last = ''
  let patientUntilMs = systemClock.nowMs() + PATIENCE_MS
  for (;;) {
    const report = await rolloutOrSilence(target, signal)
    if (!WAITING.includes(report.why.code)) patientUntilMs = systemClock.nowMs() + PATIENCE_MS
    if (signal.aborted || report.state !== 'running') return report
    if (systemClock.nowMs() > patientUntilMs) return { ...report, state: 'stuck' }
    if (report.sentence !== last && !isQuiet)
      printMessage(`${printable(target.node ?? target.service)}: ${printable(report.sentence)}`)
    last = report.sentence
    await sleep(systemClock, POLL_MS, signal).catch(() => undefined)
  }
}

async function rolloutOrSilence(
  { socket, service, node }: RolloutTarget,
  signal: AbortSignal,
): Promise<RolloutReport> {
  try {
    const query = { service, ...(node !== undefined && { node }) }
    return await apiRequest(socket, 'GET /v1/rollout', query, signal)
  } catch (failure) {
    if (!signal.aborted && !isSilence(failure)) throw failure
    const sentence = messageOf(failure)
    return { service, state: 'running', sentence, why: { code: 'silent' }, output: [] }
  }
}

/** True if the agent, or that of the other host, does not answer or is starting. */
export function isSilence(failure: unknown): boolean {
  if (failure instanceof AgentUnreachableError) return true
  return failure instanceof ApiResponseError && (failure.status === 502 || failure.status === 503)
}
