/**
 * logs: keeps the output of services in files of limited size, and reads it.
 */
export { appendToFile, savePosition, sendToSyslog } from './drivers/access-log-copy.ts'
export { LogTail } from './drivers/log-tail.ts'
export {
  ACCESS_LOG,
  deleteOldLogs,
  logNames,
  type LogPage,
  type LogQuery,
  readLogs,
  serviceOf,
} from './drivers/logs.ts'
