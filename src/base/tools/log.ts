/** Named values in a log line. */
export type LogFields = Readonly<Record<string, unknown>>

/**
 * A logger, such as pino's. Each log line consists of a constant message and fields. The levels mean:
 * - error: somebody must act now
 * - warn: something failed, but Muster is repairing it
 * - info: a normal event
 * - debug: details that explain an event
 */
export interface Log {
  error(fields: LogFields, sentence: string): void
  warn(fields: LogFields, sentence: string): void
  info(fields: LogFields, sentence: string): void
  debug(fields: LogFields, sentence: string): void
  /** Returns a logger that adds `fields` to every line. */
  child(fields: LogFields): Log
}

/** A logger for tests, which discards everything. */
export const silentLog: Log = { error() {}, warn() {}, info() {}, debug() {}, child: () => silentLog }

/** Returns a logger that adds the field `component` to each line. */
export function componentLog(log: Log, component: string): Log {
  return log.child({ component })
}
