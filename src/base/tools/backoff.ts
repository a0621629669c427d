/** The limits of an exponential backoff, in milliseconds. */
export interface Backoff {
  readonly minMs: number
  readonly maxMs: number
}

/**
 * Returns the next pause: `minMs` at first, then twice as long each time, up to `maxMs`.
 * @param earlierPauses the number of pauses in a row before this one
 */
export function backoffMs({ minMs, maxMs }: Backoff, earlierPauses: number): number {
  return Math.min(maxMs, minMs * 2 ** Math.max(0, earlierPauses))
}

/** Muster is made for 200 servers and their balancers. More members are a crowd, which a member may have invented. */
const CROWD = { membersMin: 250, pauseMsEach: 6 }

/**
 * Returns the extra pause between two rounds of work that grows with the number of members. So a crowd
 * makes an agent slower to react, but leaves it time to answer.
 * @returns 0 for up to 250 alive members, and 1,500 for 500
 */
export function crowdPauseMs(members: readonly { readonly status: string }[]): number {
  const aliveCount = members.filter(({ status }) => status === 'alive' || status === 'leaving').length
  return Math.max(0, aliveCount - CROWD.membersMin) * CROWD.pauseMsEach
}
