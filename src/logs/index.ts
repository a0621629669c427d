/**
 * logs: keeps the output of services in files of limited size, reads it, and copies logs to other places.
 *
 * `LogTail` follows the file that a service writes, and `readLogs` reads it page by page. `copyLog` is the
 * only loop that follows a log into a `LogSink`. It loses no line while the log still has it, and a service
 * never waits for a sink. `shipping` makes the records for `log.ship`. A new sink is one file in `drivers/sinks/`.
 */
import type { Sinks } from './sinks.ts'

/** The sinks that `log.ship` can name. Each is loaded only if it is used. */
export const SINKS: Sinks = {
  syslog: async () => (await import('./drivers/sinks/syslog-server.ts')).syslogServerSink,
  elasticsearch: async () => (await import('./drivers/sinks/elasticsearch.ts')).elasticsearchSink,
  otlp: async () => (await import('./drivers/sinks/otlp.ts')).otlpSink,
  file: async () => (await import('./drivers/sinks/json-file.ts')).jsonFileSink,
}

export { type Attempt, copyLog } from './copy-log.ts'
export { LogReader, type StoredLine } from './drivers/log-reader.ts'
export { type KeptLines, LogTail } from './drivers/log-tail.ts'
export {
  ACCESS_LOG,
  deleteOldLogs,
  logNames,
  type LogPage,
  type LogQuery,
  readLogs,
  serviceOf,
} from './drivers/logs.ts'
export { readPosition, savePosition } from './drivers/position-file.ts'
export { fileSink } from './drivers/sinks/file.ts'
export { syslogSink } from './drivers/sinks/syslog.ts'
export { LINE_BYTES_MAX } from './line-splitter.ts'
export { MemoryLog } from './memory-log.ts'
export type { LogRecord, RequestFields, SinkStatus } from './record.ts'
export type { LogLine, LogSink, LogSource, SourcePage } from './sink.ts'
export type { CreateSink } from './sinks.ts'
