/**
 * Limits for the `scale` setting, which are shared by the settings schema, tags, the supervisor and
 * placement.
 */

/**
 * The maximum number of replicas of one service, in the whole cluster and on a single host
 * respectively.
 */
export const REPLICAS_MAX = 1_000
export const HOST_REPLICAS_MAX = 200

/**
 * The default for `down_after`, 10 minutes. In a simulation of bursty traffic, a value of 5 minutes
 * caused 35 times as many late requests.
 */
export const DOWN_AFTER_MS = 600_000
