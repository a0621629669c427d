/** The messages that explain which data is missing from the traffic metrics. */
import { formatAge, joinNames } from '../../../base/tools/index.ts'

/** A reason why the metrics of some load balancers are incomplete. */
export type IncompleteMetricsReason = 'log-off' | 'log-unknown' | 'sampled' | 'unsaved'

export function metricsLimitationText(
  lack: IncompleteMetricsReason,
  balancers: readonly string[],
): string {
  const names = joinNames(balancers)
  return {
    'log-off': `Response times and paths are not available from ${names}, because balancer.access_log is false.`,
    'log-unknown': `Response times and paths are not available from ${names}, because the template does not write Muster's access log. See docs/reference/logs.md for the lines to add.`,
    sampled: `Response times and paths on ${names} come from a sample, because the agent could not read all of the access log. The total counts of requests and failures are exact.`,
    unsaved: `Metrics cannot be saved on ${names}, so new data is being lost. Check whether the disk is full.`,
  }[lack]
}

export function metricsGapText(balancer: string, gapMs: number): string {
  return `For ${formatAge(gapMs)} of this period, ${balancer} recorded no metrics, because its agent or HAProxy was not running.`
}
