/**
 * logs: stores the output of services in size-limited files, reads those files, and ships them to log
 * sinks (docs/decisions/0036).
 *
 * `LogTail` follows the file that a service writes to, and `readLogs` reads it page by page. `Shipper`
 * copies these files to the sinks, and saves its position only after a sink has confirmed the lines. As
 * a result, no line is lost when the agent or a sink restarts, and a service never has to wait. If
 * lines were deleted before they were shipped, the sink receives a record that reports the gap.
 */

/** Loads the log shipping code on demand, because a host without a log sink never needs it. */
export const loadShipper = async () => (await import('./shipping/drivers/shipper.ts')).Shipper

export { type CopyAttempt, copyLog } from './copy-log.ts'
export type { LogSearch } from './drivers/log-search.ts'
export { type KeptLines, LogTail } from './drivers/log-tail.ts'
export {
  ACCESS_LOG,
  deleteOldLogs,
  listLogNames,
  type ServiceLogPage,
  type LogQuery,
  readLogs,
  toServiceName,
} from './drivers/logs.ts'
export { syslogSink } from './drivers/sinks/syslog.ts'
export { MemoryLog } from './memory-log.ts'
export type { LogRecord, SinkStatus } from './record.ts'
export type { Shipper } from './shipping/drivers/shipper.ts'
export type { HostLogs, OwnLog } from './shipping/host-logs.ts'
export type { ShippingSettings } from './shipping/sinks.ts'
export type { LogLine } from './sink.ts'
