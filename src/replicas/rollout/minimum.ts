/** Checks after a deploy that each service with `scale` has reached its `scale.min`. */
import { type Clock, poll } from '../../base/tools/index.ts'
import type { ScaleReport } from '../../cluster/api/index.ts'
import type { ReplicaShortage } from './responses.ts'

/**
 * How long to wait while no replica is starting. It exceeds the 10 s after which placement passes over a
 * host, and lets the old release's replicas exit and free their memory.
 */
const IDLE_MS_MAX = 15_000
/** The longest wait, even if replicas keep starting. */
const WAIT_MS_MAX = 300_000
const POLL_MS = 500

/**
 * Waits until every service has its minimum of serving replicas, or until the hosts stop making progress.
 * @param read returns the replicas of the application's services on all hosts
 * @param minimums the `scale.min` of services, by full name, in case gossip still has an older value
 * @returns the services that have too few replicas
 */
export async function waitForMinimumReplicas(
  read: () => Promise<readonly ScaleReport[]>,
  minimums: Readonly<Record<string, number>>,
  { clock, signal }: { readonly clock: Clock; readonly signal: AbortSignal },
): Promise<ReplicaShortage[]> {
  let shortages: ReplicaShortage[] = []
  let lastStartMs = clock.nowMs()
  const look = async () => {
    const short = (await read())
      .map(report => ({ ...report, min: resolveMinimum(report, minimums) }))
      .filter(({ serving, min }) => serving < min)
    if (short.some(({ starting }) => starting > 0)) lastStartMs = clock.nowMs()
    shortages = short.map(({ name, min, serving, hosts }) => ({ service: name, min, serving, hosts }))
    return short.length === 0 || clock.nowMs() >= lastStartMs + IDLE_MS_MAX
  }
  await poll(look, { pauseMs: POLL_MS, timeoutMs: WAIT_MS_MAX, clock, signal })
  signal.throwIfAborted()
  return shortages
}

/** A lower number that the operator has set with `muster scale` takes precedence over `scale.min`. */
function resolveMinimum(report: ScaleReport, minimums: Readonly<Record<string, number>>): number {
  const min = minimums[report.name] ?? report.min
  return report.isSetByHand ? Math.min(min, report.desired) : min
}
