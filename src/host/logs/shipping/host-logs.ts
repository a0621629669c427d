import type { EventLog, EventLogRecord } from '../../../base/event-log/index.ts'
import type { LogRecord } from '../record.ts'
import type { LogLine } from '../sink.ts'

/** A line of the agent's own log. */
export type AgentLogLine = Required<LogLine>

export interface OwnLog {
  /**
   * Calls the listener for each line of the agent's own log, but not for the copied output of services.
   * @returns a function that removes the listener
   */
  readonly onOwnLine?: ((listener: (line: AgentLogLine) => void) => () => void) | undefined
}

/** The fields of a record that are parsed from the stored line. */
export type ParsedLineFields = Pick<LogRecord, 'text' | 'severity' | 'request'> & {
  readonly atMs?: number
}

/** The data and functions that shipping needs from the running node. */
export interface HostLogs {
  readonly node: string
  readonly eventLog: Pick<EventLog, 'read' | 'firstIndex' | 'lastIndex' | 'bytesAfter'>
  /**
   * Parses a stored line in the same way as `muster logs`.
   * @returns undefined if the line shouldn't be shipped
   */
  readonly parseLine: (log: string, text: string) => ParsedLineFields | undefined
  /** Describes an entry of the event log in one sentence. */
  readonly describeEvent: (event: EventLogRecord) => string
}
