/**
 * metrics: samples the traffic of a balancer once a second, and keeps one series for each pool and server.
 * Counts come from HAProxy's counters, response times and paths from its access log. This module changes
 * nothing, and judges nothing.
 */
export { AccessLogReader } from './access-log-reader.ts'
export {
  type RequestFailure,
  FailureJson,
  failureJson,
  isAbandoned,
  isFailedCall,
  mergeFailures,
  shownRequest,
  visitorOf,
} from './failures.ts'
export {
  addTo,
  countUpTo,
  type Histogram,
  HistogramJson,
  histogramJson,
  percentilesOf,
} from './histogram.ts'
export { Metrics } from './metrics.ts'
export {
  type BackupServer,
  NO_REQUESTS,
  type PoolSample,
  rateOf,
  type Sample,
  type ServerSample,
} from './sample.ts'
export { NO_TRAFFIC, RECENT_REQUESTS_MIN, type Series } from './series.ts'
export { mergeSlowPaths, type SlowPath, SlowPathJson, slowPathJson } from './slow-paths.ts'
