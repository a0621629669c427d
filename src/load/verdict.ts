import type { ProcessLag } from './lag-meter.ts'
import { type LoadStats, SLOW_MS } from './request-log.ts'

/**
 * The report contains a warning if the 99th percentile of this process's timer lag exceeds this value.
 */
const LAG_P99_MS_MAX = 20

/**
 * Returns the reasons why a run fails to prove that no request was lost or executed twice. An empty
 * list means that the run passed. Requests that were stuck on a hung server don't count as lost,
 * because nothing could have saved them.
 */
export function listFailureReasons(stats: LoadStats): string[] {
  const { sent, good, held, doubled, unknown, atKills, unexecuted, unsent } = stats
  const lost = stats.lost - held
  const besides = held === 0 ? '' : ` besides the ${held} on the hung replica`
  const objections: string[] = []
  if (unsent > 0)
    objections.push(
      `${unsent} requests could not be sent, because too many were in flight. Use a lower --rate`,
    )
  if (sent === 0 || good + unexecuted === 0)
    objections.push('no request was answered, so nothing was proved')
  if (lost > 0)
    objections.push(
      `${lost} ${lost === 1 ? 'request was' : 'requests were'} lost${besides}${unexecutedPostsText(stats)}`,
    )
  if (doubled > 0)
    objections.push(`${doubled} ${doubled === 1 ? 'request' : 'requests'} ran more than once`)
  if (unknown > atKills)
    objections.push(
      `${unknown} requests have an unknown outcome, but only ${atKills} were in flight when a server was killed or frozen`,
    )
  return objections
}

/**
 * Returns the part of the message that explains POSTs that are missing from the ledgers. If all POSTs
 * are missing, it adds a hint that the wrong ledger was probably given.
 */
function unexecutedPostsText({ unexecuted, kinds }: LoadStats): string {
  if (unexecuted === 0) return ''
  const hint =
    kinds.post?.good === 0 ? '; check that --ledger names the ledger that these servers write' : ''
  return `, ${unexecuted} of them POSTs that got a good response but are not in any ledger${hint}`
}

/** Returns a warning if this process was too slow to send requests on time, and undefined otherwise. */
export function formatLagWarning(
  { slow, slowOwn }: LoadStats,
  { p99Ms, maxMs }: ProcessLag,
): string | undefined {
  if (p99Ms <= LAG_P99_MS_MAX && slowOwn === 0) return undefined
  return (
    `muster prove itself fell behind, by ${p99Ms.toFixed(0)} ms at the 99th percentile and by ` +
    `${maxMs.toFixed(0)} ms at worst. That caused most of the delay in ${slowOwn} of the ${slow} responses that ` +
    `took over ${SLOW_MS} ms. Use a lower --rate to measure latencies`
  )
}
