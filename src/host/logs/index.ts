/**
 * logs: keeps the output of services in files of limited size, reads it, and ships it to sinks (docs/decisions/0036).
 *
 * `LogTail` follows the file that a service writes, and `readLogs` reads it page by page. `Shipper` copies these
 * files into sinks, and saves a position when a sink has confirmed. So a restart of the agent or of a sink loses no
 * line, and a service never waits. If lines were deleted before a sink had them, the sink gets a record that says so.
 */

/** Loads the code of shipping. A host without a sink never needs it. */
export const loadShipper = async () => (await import('./shipping/drivers/shipper.ts')).Shipper

export { type CopyAttempt, copyLog } from './copy-log.ts'
export { type KeptLines, LogTail } from './drivers/log-tail.ts'
export {
  ACCESS_LOG,
  deleteOldLogs,
  logNames,
  type ServiceLogPage,
  type LogQuery,
  readLogs,
  serviceOf,
} from './drivers/logs.ts'
export { syslogSink } from './drivers/sinks/syslog.ts'
export { MemoryLog } from './memory-log.ts'
export type { LogRecord, SinkStatus } from './record.ts'
export type { Shipper } from './shipping/drivers/shipper.ts'
export type { HostLogs, OwnLog } from './shipping/host-logs.ts'
export type { ShippingSettings } from './shipping/sinks.ts'
export type { LogLine } from './sink.ts'
