/**
 * Samples a load balancer's traffic once a second, and keeps a time series for each pool and server.
 * Request counts come from HAProxy's counters, while response times and paths come from its access log.
 * The counts are stored for a week and exchanged with other load balancers. This module only measures:
 * it doesn't change anything or make any decisions.
 */
export { AccessLogReader } from './access-log-reader.ts'
export { type AllCounts, askBalancersForCounts, CountsExchange } from './exchange.ts'
export {
  type RequestFailure,
  isAbandoned,
  isFailedGrpcCall,
  hasHitDefaultLimit,
  mergeFailures,
  redactRequest,
  toClientKey,
} from './failures.ts'
export { countUpTo, computePercentiles } from './histogram.ts'
export { Metrics } from './metrics.ts'
export {
  addRequestTotals,
  ALL_POOLS,
  emptyRequestTotals,
  type LoadCounters,
  POOLS_MAX,
  type Rollup,
  startOfStep,
  sumAcrossBalancers,
  type RequestTotals,
} from './rollup.ts'
export {
  type BackupServer,
  NO_REQUESTS,
  type PoolSample,
  computeRequestRate,
  type Sample,
  type ServerSample,
} from './sample.ts'
export { NO_TRAFFIC, RECENT_REQUESTS_MIN, type Series } from './series.ts'
export { type Counts, type MetricQuery, RECENT_MS, STEPS, TrafficStore } from './traffic-store.ts'
