/**
 * event-log: a history on disk of members, services, the agent, changes to HAProxy, commands,
 * drains, delayed stops and outliers. Its size is limited, and a crash does not damage
 * it. Records are lines with a checksum, in segment files. Each segment starts with a snapshot
 * of the pools, so that past pools can be rebuilt.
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
