/**
 * Generates load while something else is being tested, and records the result of each request.
 *
 * Requests are sent at a fixed rate (open loop), so that a stall shows up as latency rather than as
 * fewer requests. Each request has an ID, which the server that executes it writes to a ledger. The
 * ledgers then reveal which requests were executed twice.
 */
export { collectExecutedIds } from './drivers/collect-executed.ts'
export { type LoadGenerator, startLoad } from './drivers/load.ts'
export type { LoadConfig } from './drivers/load-config.ts'
export { isPost, type RequestKind, KINDS } from './kinds.ts'
export type { ProcessLag } from './lag-meter.ts'
export { type LoadStats, RequestLog } from './request-log.ts'
export type { ActStats, KindStats } from './acts.ts'
export { listFailureReasons, formatLagWarning } from './verdict.ts'
