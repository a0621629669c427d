/** Limits of the setting `scale`. Settings, tags, the supervisor and placement all obey them. */

/** The highest number of replicas of one service, in the ring and on one host. */
export const REPLICAS_MAX = 1_000
export const HOST_REPLICAS_MAX = 200

/** The default of `down_after`. With 5 minutes, 35 times as many requests were late in a simulation of rough traffic. */
export const DOWN_AFTER_MS = 600_000
