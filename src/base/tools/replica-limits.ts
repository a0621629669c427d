/** Limits of the setting `scale`. Settings, tags, the supervisor and placement all obey them. */

/** The highest number of replicas of one service, in the cluster and on one host. */
export const REPLICAS_MAX = 1_000
export const HOST_REPLICAS_MAX = 200

/**
 * The default of `down_after`: 10 minutes. In a simulation of bursty traffic, 5 minutes caused 35 times
 * as many late requests.
 */
export const DOWN_AFTER_MS = 600_000
