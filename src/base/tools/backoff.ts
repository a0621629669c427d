/** The limits of an exponential backoff, in milliseconds. */
export interface Backoff {
  readonly minMs: number
  readonly maxMs: number
}

/**
 * Returns the next backoff delay, which starts at `minMs` and doubles each time, up to `maxMs`.
 * @param previousDelayCount the number of consecutive delays before this one
 */
export function backoffMs({ minMs, maxMs }: Backoff, previousDelayCount: number): number {
  return Math.min(maxMs, minMs * 2 ** Math.max(0, previousDelayCount))
}

/**
 * Muster is designed for 200 servers plus their load balancers. A cluster with more than `membersMin`
 * members may contain fake members that a malicious member has announced, so each member above that
 * number adds `pauseMsEach` to the delay between rounds of expensive tasks.
 */
const LARGE_CLUSTER = { membersMin: 250, pauseMsEach: 6 }

/**
 * Returns the extra delay between two rounds of a task whose cost grows with the number of members. In
 * an oversized cluster, the agent then reacts more slowly, but still has time to respond to requests.
 * @returns milliseconds: 0 for up to 250 alive members, and 1,500 for 500
 */
export function computeLargeClusterDelayMs(members: readonly { readonly status: string }[]): number {
  const aliveCount = members.filter(({ status }) => status === 'alive' || status === 'leaving').length
  return Math.max(0, aliveCount - LARGE_CLUSTER.membersMin) * LARGE_CLUSTER.pauseMsEach
}
