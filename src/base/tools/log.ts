/** Named values in a log line. */
export type LogFields = Readonly<Record<string, unknown>>

/**
 * A logger, for example one from pino. Each line has a constant sentence and fields.
 * - error: somebody must act now
 * - warn: something failed, and Muster repairs it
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

/** Writes nothing. For tests. */
export const silentLog: Log = { error() {}, warn() {}, info() {}, debug() {}, child: () => silentLog }

/** Returns a logger that adds the field `component` to each line. */
export function componentLog(log: Log, component: string): Log {
  return log.child({ component })
}
