/**
 * Measures the round trip to each server's host, and fits the default timeouts of each pool to its
 * farthest server. A timeout that the user has set stays as it is.
 */
export { ServerDistances } from './drivers/server-distances.ts'
