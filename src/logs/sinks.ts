import type { Deps } from '../base/index.ts'
import type { LogRecord } from './record.ts'
import type { ShipSettings } from './schema.ts'
import type { LogSink } from './sink.ts'

/** Does no I/O, and never throws. A problem with the settings, such as a missing file, is an error of `write`. */
export type CreateSink<T> = (settings: T, deps: Deps) => LogSink<LogRecord>

type SinkName = 'elasticsearch' | 'otlp' | 'syslog' | 'file'

/** The import of each sink of `log.ship`. */
export type Sinks = {
  readonly [Name in SinkName]: () => Promise<CreateSink<NonNullable<ShipSettings[Name]>>>
}
