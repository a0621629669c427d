import type { RolloutReport } from '../../cluster/api/index.ts'
import type { Clock } from '../../base/tools/index.ts'
import type { DrainAlert } from '../../balancer/drain/sentences.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import { toProbeTarget, reportsOwnReadiness, type ServiceStatus } from '../../host/supervisor/index.ts'
import { type ServiceDrainProgress, POOL_CALL } from '../../balancer/drain/index.ts'
import { listAliveBalancers } from '../../cluster/tags/index.ts'
import type { PeerQueries } from '../../cluster/peers/index.ts'
import { type Rollout, toSentence } from './sentences.ts'

const STARTUP_MS = 2_000
/**
 * Uses a longer timeout than usual, because a busy load balancer with 50 pools can be slow to respond,
 * and that must not fail a deploy.
 */
const PATIENT_POOL_CALL = { ...POOL_CALL, timeoutMs: 2_000 }

interface RolloutDeps {
  readonly serf: Serf
  readonly peers: PeerQueries
  readonly clock: Clock
  /** The service's instances: the outdated instance, its replacement, or both. */
  readonly instances: readonly ServiceStatus[]
  /** Why the outdated instance cannot stop yet. */
  readonly alert: DrainAlert | undefined
  /** Returns the load balancers whose HAProxy runs without its agent. */
  readonly listUnattended: () => Promise<readonly string[]>
  readonly course: ServiceDrainProgress | undefined
  /** True if a deploy is testing the service on this host before it switches the other hosts. */
  readonly isTried: boolean
}

type BuildReport = (why: Rollout, more?: Partial<RolloutReport>) => RolloutReport

/** Returns the progress of replacing a service's old instances on this host. Changes nothing. */
export async function buildRolloutReport(name: string, deps: RolloutDeps): Promise<RolloutReport> {
  const successor = deps.instances.find(({ difference }) => difference === undefined)
  const report: BuildReport = (why, more = {}) => {
    const state = why.code === 'rollout-done' ? 'done' : 'running'
    return { service: name, state, sentence: toSentence(why), why, output: [], ...more }
  }
  if (successor === undefined) return reportWhatOldInstancesAwait(deps, report)
  const finalReport = reportFailureOrExit(name, successor)
  if (finalReport !== undefined) return finalReport
  const { state, reason, spec, since } = successor
  // A service without a port counts as ready as soon as it runs, but it must also survive its startup.
  // Nothing signals when startup is over, so a deploy that is testing such a service waits until the
  // restart policy considers it stable (`restart.stable`).
  const hasNoCheck = toProbeTarget(spec) === undefined && !reportsOwnReadiness(spec)
  const startupMs = hasNoCheck && deps.isTried ? spec.restart.stable : STARTUP_MS
  const forMs = deps.clock.wallMs() - since
  const isNew = spec.port === undefined && forMs < startupMs
  if (state === 'ready' && isNew && hasNoCheck && deps.isTried && 2 * forMs >= startupMs)
    return report({ code: 'rollout-running', forMs: startupMs / 2 })
  if (state !== 'ready' || isNew) {
    const problem = reason?.code === 'probe-failed' ? reason.problem : reason && toSentence(reason)
    const also = reason?.code === 'probe-failed' ? reason.also : undefined
    return report({ code: 'rollout-starting', problem, also })
  }
  const rotationReport =
    hasNoCheck && spec.application !== undefined
      ? report({ code: 'rollout-running', forMs: startupMs }, { state: 'done' })
      : await buildInRotationReport(successor, deps, report)
  // A deploy must not complete while an old replica still gets requests.
  const isOldInUse = deps.instances.some(old => old.difference !== undefined && old.state === 'ready')
  if (rotationReport.state !== 'done' || !isOldInUse) return rotationReport
  const silent = spec.pool === undefined ? [] : await deps.listUnattended()
  if (silent.length > 0) return report({ code: 'haproxy-waits', service: name, silent })
  if (spec.scale === undefined) return rotationReport
  return report(deps.alert?.code === 'budget-waits' ? deps.alert : { code: 'rollout-waits' })
}

/** Reports what the old instances are waiting for, while there is no new instance yet. */
function reportWhatOldInstancesAwait(
  { alert, instances, course }: RolloutDeps,
  report: BuildReport,
): RolloutReport {
  if (alert !== undefined && alert.code !== 'stop-waits') return report(alert)
  const isStopping = instances.some(({ state }) => state === 'stopping')
  const problem = instances.find(old => old.successorProblem !== undefined)?.successorProblem
  if (problem !== undefined) return report({ code: 'rollout-no-image', problem }, { state: 'failed' })
  const { open = 0, remainingMs = 0, isLast, areTransfers } = course?.waitsFor ?? {}
  // Round up to 10 seconds, because the command prints a new line whenever the message changes.
  const atMostMs = Math.ceil(remainingMs / 10_000) * 10_000
  if (isStopping && areTransfers) return report({ code: 'rollout-transfers', open, atMostMs })
  if (isStopping && open > 0 && atMostMs > 0)
    return report({ code: isLast ? 'rollout-long-requests' : 'rollout-draining', open, atMostMs })
  return report({ code: isStopping ? 'rollout-stopping' : 'rollout-waits' })
}

/** Returns the final report if the new instance has failed or exited, and undefined otherwise. */
function reportFailureOrExit(name: string, successor: ServiceStatus): RolloutReport | undefined {
  const { state, reason, failure, spec, lastLines } = successor
  if (failure !== undefined) {
    const why = failure.reason
    return { service: name, state: 'failed', sentence: toSentence(why), why, output: failure.lines }
  }
  if (state === 'exited' && reason !== undefined)
    return {
      service: name,
      state: spec.port === undefined ? 'done' : 'failed', // A server must keep running, but a worker may exit.
      sentence: `is no longer running: ${toSentence(reason)}`,
      why: reason,
      output: lastLines,
    }
  if (reason?.code === 'probe-failed' && reason.isLasting === true)
    return {
      service: name,
      state: 'failed',
      sentence: toSentence(reason),
      why: reason,
      output: lastLines,
    }
  return undefined
}

/**
 * Asks the load balancers whether the new instance is in rotation, and returns the resulting rollout
 * report.
 */
async function buildInRotationReport(
  { endpoint, instance, spec, checkLimit: also }: ServiceStatus,
  { serf, peers, course }: RolloutDeps,
  report: BuildReport,
): Promise<RolloutReport> {
  const balancers = listAliveBalancers(serf)
  if (endpoint === undefined || balancers.length === 0) return report({ code: 'rollout-done', also })
  const { pool, port } = endpoint
  const ip = instance?.ip ?? serf.local().ip
  const responses = await peers.askBalancers(PATIENT_POOL_CALL, { phase: 'in', ip, port, pool })
  const withPool = [...responses].filter(([, { hasPool }]) => hasPool)
  if (responses.size === balancers.length && withPool.length === 0)
    return report({ code: 'rollout-no-pool', pool }, { state: 'failed' })
  const ejecting = withPool.filter(([, { isEjected }]) => isEjected).map(([name]) => name)
  if (ejecting.length > 0)
    return report({ code: 'rollout-ejected', balancers: ejecting }, { state: 'failed' })
  const missing = balancers.filter(name => {
    const response = responses.get(name)
    return response === undefined || (response.hasPool && !response.isInTraffic && !response.isDrained)
  })
  if (missing.length > 0) return report({ code: 'rollout-entering', balancers: missing })
  if (withPool.some(([, { isDrained }]) => isDrained))
    return report({ code: 'rollout-drained', member: serf.local().name }, { state: 'done' })
  const newFailures = withPool.map(([name, { failed = 0 }]) =>
    Math.max(0, failed - (course?.failedBefore.get(name) ?? failed)),
  )
  const hasFixedPort = spec.hasAutoPort !== true
  const failed = newFailures.reduce((sum, count) => sum + count, 0) || undefined
  return report({
    code: 'rollout-done',
    pool,
    failed,
    unfinished: course?.unfinished || undefined,
    cutTransfers: course?.cutTransfers || undefined,
    hasFixedPort,
    also,
  })
}
