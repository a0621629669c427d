/** The timing of `serf agent -profile=lan`, with the names and values of Go's memberlist. */
const lan = {
  tcpTimeoutMs: 10_000,
  /** How many members are asked to ping a member that has not acked. */
  indirectChecks: 3,
  retransmitMult: 4,
  suspicionMult: 4,
  suspicionMaxTimeoutMult: 6,
  pushPullIntervalMs: 30_000,
  probeIntervalMs: 1000,
  probeTimeoutMs: 500,
  /** The maximum factor by which an unhealthy node lengthens its probe interval. */
  awarenessMaxMultiplier: 8,
  gossipIntervalMs: 200,
  /** How many members this node sends gossip to in each gossip interval. */
  gossipNodes: 3,
  /**
   * How long a dead member still receives gossip, so that it can refute its death if it is in fact
   * alive.
   */
  gossipToTheDeadMs: 30_000,
}

/** The intervals and multipliers of one profile. */
export type ProfileTiming = Readonly<typeof lan>
export type Profile = 'lan' | 'wan' | 'local'

/** The timing of each profile. All members of a cluster should have the same profile. */
export const PROFILES: Readonly<Record<Profile, ProfileTiming>> = {
  lan,
  wan: {
    ...lan,
    tcpTimeoutMs: 30_000,
    suspicionMult: 6,
    pushPullIntervalMs: 60_000,
    probeIntervalMs: 5000,
    probeTimeoutMs: 3000,
    gossipIntervalMs: 500,
    gossipNodes: 4,
    gossipToTheDeadMs: 60_000,
  },
  local: {
    ...lan,
    tcpTimeoutMs: 1000,
    indirectChecks: 1,
    retransmitMult: 2,
    suspicionMult: 3,
    pushPullIntervalMs: 15_000,
    probeTimeoutMs: 200,
    gossipIntervalMs: 100,
    gossipToTheDeadMs: 15_000,
  },
}
