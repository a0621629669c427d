/**
 * Runs a `pre_deploy` command on one host, or waits for a rollout on that host. A deploy does both for
 * each host, while `muster restart` and `muster apply` only wait. CLI commands import this file
 * directly instead of through `index.ts`, because it loads nothing but the API client.
 */
import {
  AgentUnreachableError,
  type ResponseOf,
  apiRequest,
  ApiResponseError,
  type EndpointFor,
  type PeerEndpoint,
  PeerUnreachableError,
  type RequestOf,
  type RolloutReport,
} from '../../cluster/api/index.ts'
import type { PreDeployEvent, PreDeployReport, RolloutOutcome } from './responses.ts'
import { type Clock, messageOf, shell, sleep } from '../../base/tools/index.ts'

export { CANARY_MS_MAX } from './constants.ts'

/** A service on one host. */
export interface DeployTarget {
  readonly clock: Clock
  readonly service: string
  /** Sends a request to the agent of that host. */
  readonly ask: <E extends PeerEndpoint & EndpointFor<'socket'>>(
    endpoint: E,
    request: RequestOf<E>,
    signal?: AbortSignal,
  ) => Promise<ResponseOf<E>>
}

/**
 * Returns an `ask` function that reaches a host through the socket of the local agent.
 * @param node the host to reach. Default: the local host
 */
export function createAskViaSocket(socket: string, node: string | undefined): DeployTarget['ask'] {
  return (endpoint, request, signal) =>
    apiRequest(socket, endpoint, ...([{ ...(request as object), node }, signal] as never))
}

/**
 * `waitForRollout` gives up if the agent doesn't respond for this long, or if the rollout stays in one
 * of the `WAITING` states for this long.
 */
const STALL_TIMEOUT_MS = 60_000
/**
 * The pause between two polls of a rollout is a tenth of the time waited so far. Polling slows down
 * because each poll can trigger a query to all load balancers.
 */
const ROLLOUT_POLL = { share: 1 / 10, minMs: 100, maxMs: 500 }
const PRE_DEPLOY_POLL_MS = 250

/**
 * The rollout states in which the host can't make progress on its own, so that `STALL_TIMEOUT_MS`
 * applies. The host is waiting for another server to come back, for the load balancers to confirm the
 * new instance, or for missing replicas in the cluster. `silent` means that the host's agent doesn't
 * respond.
 */
const WAITING = [
  'budget-waits',
  'haproxy-waits',
  'rollout-entering',
  'rollout-placing',
  'rollout-waking',
  'silent',
]

/**
 * Waits until a service's new instance is in rotation or has failed. The host's agent may restart in
 * the meantime, because the rollout doesn't depend on this call.
 * @param signal Ends the wait early. The result then has the state `running`.
 * @param onProgress Called with each new progress message.
 * @param acceptHalfTrial If true, a worker counts as `done` after the first half of its trial period.
 */
export async function waitForRollout(
  target: DeployTarget,
  signal: AbortSignal,
  onProgress: (sentence: string) => void = () => undefined,
  acceptHalfTrial = false,
): Promise<RolloutOutcome> {
  const { clock } = target
  const { share, minMs, maxMs } = ROLLOUT_POLL
  const startMs = clock.nowMs()
  let last = ''
  let deadlineMs = clock.nowMs() + STALL_TIMEOUT_MS
  for (;;) {
    const report = await fetchRollout(target, signal)
    if (!WAITING.includes(report.why.code)) deadlineMs = clock.nowMs() + STALL_TIMEOUT_MS
    if (signal.aborted || report.state !== 'running') return report
    if (acceptHalfTrial && report.why.code === 'rollout-running') return { ...report, state: 'done' }
    if (clock.nowMs() > deadlineMs) return { ...report, state: 'stuck' }
    if (report.sentence !== last) onProgress(report.sentence)
    last = report.sentence
    const pauseMs = Math.min(maxMs, Math.max(minMs, (clock.nowMs() - startMs) * share))
    await sleep(clock, pauseMs, signal).catch(() => undefined)
  }
}

async function fetchRollout(
  { ask, service }: DeployTarget,
  signal: AbortSignal,
): Promise<RolloutReport> {
  try {
    return await ask('GET /v1/rollout', { service }, signal)
  } catch (failure) {
    if (!signal.aborted && !isAgentUnavailable(failure)) throw failure
    const sentence = messageOf(failure)
    return { service, state: 'running', sentence, why: { code: 'silent' }, output: [] }
  }
}

interface PreDeployOptions {
  /** Starts the command, and returns the id of its run. */
  readonly begin: () => Promise<{ readonly id: string }>
  /** Stops the command. */
  readonly interrupt: AbortSignal
  /** Stops waiting, but leaves the command running. */
  readonly signal?: AbortSignal
  readonly onEvent: (event: PreDeployEvent) => void
}

/**
 * Runs a service's `pre_deploy` command, and waits until it exits.
 * @returns The command's outcome. `unknown` means that the host stopped reporting on the command, which
 *   may still be running.
 * @throws The API's error if the command can't be started.
 */
export async function runPreDeploy(
  target: DeployTarget,
  options: PreDeployOptions,
): Promise<'done' | 'failed' | 'unknown'> {
  const { service } = target
  const { begin, onEvent } = options
  const { id } = await begin()
  onEvent({ code: 'pre-deploy-begun', service })
  try {
    const report = await followPreDeploy(target, id, options)
    const state = report.state === 'done' ? 'done' : 'failed'
    onEvent({ code: 'pre-deploy-ended', service, state, sentence: report.sentence ?? '' })
    return state
  } catch (failure) {
    const sentence = `${messageOf(failure)}. It may still be running; to see its output: ${shell`muster logs ${service}`}`
    onEvent({ code: 'pre-deploy-ended', service, state: 'unknown', sentence })
    return 'unknown'
  }
}

async function followPreDeploy(
  { ask, clock }: DeployTarget,
  id: string,
  { interrupt, signal, onEvent }: PreDeployOptions,
): Promise<PreDeployReport> {
  let after = 0
  let isStopped = false
  let deadlineMs = clock.nowMs() + STALL_TIMEOUT_MS
  for (; ; await sleep(clock, PRE_DEPLOY_POLL_MS, signal)) {
    try {
      if (interrupt.aborted && !isStopped) {
        await ask('DELETE /internal/pre-deploy', { id }, signal)
        isStopped = true
        onEvent({ code: 'pre-deploy-stopping' })
      }
      const report = await ask('GET /internal/pre-deploy', { id, after }, signal)
      const { lines, count } = report
      if (count > after)
        onEvent({ code: 'pre-deploy-output', missing: count - after - lines.length, lines })
      if (report.state !== 'running') return report
      after = count
      deadlineMs = clock.nowMs() + STALL_TIMEOUT_MS
    } catch (failure) {
      if (!isAgentUnavailable(failure) || clock.nowMs() > deadlineMs) throw failure
    }
  }
}

/**
 * Returns true if the error means that the local or remote agent doesn't respond or is still starting.
 */
export function isAgentUnavailable(failure: unknown): boolean {
  if (failure instanceof AgentUnreachableError || failure instanceof PeerUnreachableError) return true
  return failure instanceof ApiResponseError && (failure.status === 502 || failure.status === 503)
}
