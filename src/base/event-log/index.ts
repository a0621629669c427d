/**
 * Stores the event log on disk. It records the history of members, services and the agent, as well as
 * HAProxy changes, commands, drains, delayed stops and outliers.
 *
 * The log's size is limited, and a crash doesn't damage it. Each record is a line with a checksum,
 * stored in a segment file. Each segment starts with a snapshot of the pools, so that the state of the
 * pools at an earlier time can be reconstructed.
 */
export { EventLog, openEventLog } from './drivers/event-log.ts'
export type { EventLogQuery } from './query.ts'
export type {
  AgentEntry,
  CommandEntry,
  EventLogEntry,
  EventLogRecord,
  MemberEntry,
  RecordedDeploy,
  RecordedMember,
  PoolServer,
  RecordedReceipt,
  ReceiptChange,
  RecordedReason,
} from './records.ts'
