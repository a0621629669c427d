import type { ProcessLag } from './lag-meter.ts'
import { type LoadStats, SLOW_MS } from './request-log.ts'

/** If one in a hundred timer ticks is later than this, the report contains a warning. */
const LAG_P99_MS_MAX = 20

/**
 * Checks whether the run proves that no request was lost and none ran twice. Nobody can save the
 * requests that a hung server holds, so they may be lost.
 * @returns the reasons why it does not, as sentences
 */
export function findObjections(stats: LoadStats): string[] {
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
      `${lost} ${lost === 1 ? 'request was' : 'requests were'} lost${besides}${unexecutedText(stats)}`,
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
 * Explains lost POSTs that are in no ledger. If no POST at all is in it, it is probably the
 * wrong ledger.
 */
function unexecutedText({ unexecuted, kinds }: LoadStats): string {
  if (unexecuted === 0) return ''
  const hint =
    kinds.post?.good === 0 ? '; check that --ledger names the ledger that these servers write' : ''
  return `, ${unexecuted} of them POSTs that got a good response but are not in any ledger${hint}`
}

/**
 * Returns a warning if this process was too slow to send requests on time. Undefined if it was
 * not.
 */
export function lagWarning(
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
