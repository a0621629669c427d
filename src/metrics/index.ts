/**
 * metrics: samples the traffic of a balancer once a second, for each pool and server. It is the only periodic
 * reader of HAProxy's counters. It changes nothing, and judges nothing.
 */
export { Metrics } from './metrics.ts'
export type { PoolSample, Sample, ServerSample } from './sample.ts'
