/**
 * load: sends requests while something else runs, and records the result of each request. The
 * rate is fixed (open loop), so a stall shows as latency and not as fewer requests. Each request
 * has an id. Servers write the ids that they execute into ledgers, which show the requests that
 * ran twice.
 */
export { collectExecuted } from './drivers/collect-executed.ts'
export { type Load, startLoad } from './drivers/load.ts'
export type { LoadConfig } from './drivers/load-config.ts'
export { isPost, type Kind, KINDS } from './kinds.ts'
export type { ProcessLag } from './lag-meter.ts'
export { type LoadStats, RequestLog } from './request-log.ts'
export type { ActStats, KindStats } from './acts.ts'
export { findObjections, lagWarning } from './verdict.ts'
