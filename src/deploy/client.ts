/**
 * Starts a release or waits for a restart on one host, through the agent's API. A deploy does this for
 * each host, and `muster restart` and `muster apply` for one. This file loads nothing but the API's
 * client, so commands import it directly.
 */
import {
  AgentUnreachableError,
  apiRequest,
  ApiResponseError,
  type DeployReport,
  type ReleaseEvent,
  type ReleaseReport,
  type RolloutOutcome,
  type RolloutReport,
} from '../api/index.ts'
import { type Clock, messageOf, sleep } from '../base/index.ts'

/** A service on one host. */
export interface Target {
  /** The socket of this host's agent, which passes requests on. */
  readonly socket: string
  readonly clock: Clock
  readonly service: string
  /** Another host. Default: this one. */
  readonly node?: string | undefined
}

/** Maximum time without an answer of an agent, or in one of the states in `WAITING`. */
export const PATIENCE_MS = 60_000
const ROLLOUT_POLL_MS = 500
const RELEASE_POLL_MS = 250

/**
 * In these states, nothing goes on by itself: another server has to come back, balancers do not
 * confirm the new instance, replicas are missing in the ring, or the agent does not answer.
 */
const WAITING = ['turn-waits', 'rollout-entering', 'rollout-placing', 'silent']

/**
 * Waits until a service's new instance takes traffic, or has failed. The replacement goes on without
 * the caller, so the host's agent may restart meanwhile.
 * @param signal ends the wait. Then the state of the result is `running`
 * @param onProgress gets each new sentence about what is still missing
 */
export async function waitForRollout(
  target: Target,
  signal: AbortSignal,
  onProgress: (sentence: string) => void = () => undefined,
): Promise<RolloutOutcome> {
  const { clock } = target
  let last = ''
  let patientUntilMs = clock.nowMs() + PATIENCE_MS
  for (;;) {
    const report = await rolloutOrSilence(target, signal)
    if (!WAITING.includes(report.why.code)) patientUntilMs = clock.nowMs() + PATIENCE_MS
    if (signal.aborted || report.state !== 'running') return report
    if (clock.nowMs() > patientUntilMs) return { ...report, state: 'stuck' }
    if (report.sentence !== last) onProgress(report.sentence)
    last = report.sentence
    await sleep(clock, ROLLOUT_POLL_MS, signal).catch(() => undefined)
  }
}

async function rolloutOrSilence(
  { socket, service, node }: Target,
  signal: AbortSignal,
): Promise<RolloutReport> {
  try {
    return await apiRequest(socket, 'GET /v1/rollout', { service, node }, signal)
  } catch (failure) {
    if (!signal.aborted && !isSilence(failure)) throw failure
    const sentence = messageOf(failure)
    return { service, state: 'running', sentence, why: { code: 'silent' }, output: [] }
  }
}

interface ReleaseOptions {
  readonly user: string
  /** `files`: with the configuration that `apply` would put in force. Only on this host. */
  readonly from: 'in-force' | 'files'
  /** Stops the command. */
  readonly interrupt: AbortSignal
  /** Ends the wait, and lets the command run. */
  readonly signal?: AbortSignal
  readonly onEvent: (event: ReleaseEvent) => void
}

/**
 * Runs a service's command `release` to its end.
 * @returns `unknown` if its host no longer tells. The command may still run then
 * @throws the API's error if the command does not begin
 */
export async function runRelease(
  target: Target,
  options: ReleaseOptions,
): Promise<'done' | 'failed' | 'unknown'> {
  const { socket, service, node } = target
  const { user, signal, onEvent } = options
  const { id } =
    options.from === 'files'
      ? await apiRequest(socket, 'POST /v1/planned-release', { service, user }, signal)
      : await apiRequest(socket, 'POST /v1/release', { service, user, node }, signal)
  onEvent({ code: 'release-begun' })
  try {
    const report = await followRelease(target, id, options)
    const state = report.state === 'done' ? 'done' : 'failed'
    onEvent({ code: 'release-ended', state, sentence: report.sentence ?? '' })
    return state
  } catch (failure) {
    const sentence = `${messageOf(failure)}. It may still run; to see its output: muster logs ${service}`
    onEvent({ code: 'release-ended', state: 'unknown', sentence })
    return 'unknown'
  }
}

async function followRelease(
  { socket, clock, node }: Target,
  id: string,
  { interrupt, signal, onEvent }: ReleaseOptions,
): Promise<ReleaseReport> {
  let after = 0
  let isStopped = false
  let patientUntilMs = clock.nowMs() + PATIENCE_MS
  for (; ; await sleep(clock, RELEASE_POLL_MS, signal)) {
    try {
      if (interrupt.aborted && !isStopped) {
        await apiRequest(socket, 'DELETE /v1/release', { id, node }, signal)
        isStopped = true
        onEvent({ code: 'release-stopping' })
      }
      const report = await apiRequest(socket, 'GET /v1/release', { id, node, after }, signal)
      const { lines, count } = report
      if (count > after)
        onEvent({ code: 'release-output', missing: count - after - lines.length, lines })
      if (report.state !== 'running') return report
      after = count
      patientUntilMs = clock.nowMs() + PATIENCE_MS
    } catch (failure) {
      if (!isSilence(failure) || clock.nowMs() > patientUntilMs) throw failure
    }
  }
}

/** True if the agent, or that of the other host, does not answer or is starting. */
export function isSilence(failure: unknown): boolean {
  if (failure instanceof AgentUnreachableError) return true
  return failure instanceof ApiResponseError && (failure.status === 502 || failure.status === 503)
}

/** True if the command that finishes this deploy needs `--no-release`: the release has run, or was left out. */
export function skipsRelease(
  deploy: Pick<DeployReport, 'hasRelease' | 'releaseHost' | 'release'>,
): boolean {
  return deploy.hasRelease && (deploy.release === 'done' || deploy.releaseHost === undefined)
}
