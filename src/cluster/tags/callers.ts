/** The tag by which balancers agree which of them calls a pool's orchestrator. */
import type { SerfMember } from '../../gossip/serf/index.ts'
import { isBalancer, type Tags } from './tags.ts'

const CALLS_TAG = 'muster.calls'
const ENTRY = /(?:^|,)([\w-]+):(\d{1,9})(!?)(?=,|$)/g

/** A balancer that can call the orchestrator of a pool. */
export interface OrchestratorCaller {
  readonly name: string
  /** The balancer with the lowest rank calls the orchestrator. Failed calls raise a balancer's rank. */
  readonly rank: number
  readonly isCalling: boolean
}

/**
 * Returns a tag such as `muster.calls=web:0!,api:1`, with this balancer's rank for each pool. `!` means
 * that a call is running.
 * @param own this balancer's rank and state, by the name of the pool
 */
export function callerTags(own: ReadonlyMap<string, OrchestratorCaller>): Tags {
  const entries = [...own].map(
    ([pool, { rank, isCalling }]) => `${pool}:${rank}${isCalling ? '!' : ''}`,
  )
  return entries.length === 0 ? {} : { [CALLS_TAG]: entries.join(',') }
}

/** Returns the alive balancers that have an orchestrator for the pool. */
export function callersOf(members: readonly SerfMember[], pool: string): OrchestratorCaller[] {
  return members.flatMap(({ name, status, tags }) => {
    if (status !== 'alive' || !isBalancer(tags)) return []
    const entry = [...(tags[CALLS_TAG] ?? '').matchAll(ENTRY)].find(([, found]) => found === pool)
    return entry === undefined ? [] : { name, rank: Number(entry[2]), isCalling: entry[3] === '!' }
  })
}
