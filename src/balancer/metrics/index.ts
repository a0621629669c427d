/**
 * metrics: samples the traffic of a balancer once a second, and keeps one series for each pool and server.
 * Counts come from HAProxy's counters, response times and paths from its access log. It keeps the counts
 * for a week, and exchanges them with other balancers. This module changes nothing, and judges nothing.
 */
export { AccessLogReader } from './access-log-reader.ts'
export { type AllCounts, askForCounts, CountsExchange } from './exchange.ts'
export {
  type RequestFailure,
  isAbandoned,
  isFailedCall,
  isOverLimit,
  mergeFailures,
  shownRequest,
  visitorOf,
} from './failures.ts'
export { countUpTo, percentilesOf } from './histogram.ts'
export { Metrics } from './metrics.ts'
export {
  addTally,
  ALL,
  emptyTally,
  type Load,
  POOLS_MAX,
  type Rollup,
  startOfStep,
  sumOfBalancers,
  type Tally,
} from './rollup.ts'
export {
  type BackupServer,
  NO_REQUESTS,
  type PoolSample,
  rateOf,
  type Sample,
  type ServerSample,
} from './sample.ts'
export { NO_TRAFFIC, RECENT_REQUESTS_MIN, type Series } from './series.ts'
export { type Counts, type MetricQuery, RECENT_MS, STEPS, TrafficStore } from './traffic-store.ts'
