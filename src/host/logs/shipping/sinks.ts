/** Turns the settings into a list of sinks. The code of each sink is loaded only if it is used. */
import type { Deps } from '../../../base/tools/index.ts'
import { ACCESS_LOG } from '../drivers/logs.ts'
import { syslogSink } from '../drivers/sinks/syslog.ts'
import type { LogRecord } from '../record.ts'
import type { ShipSettings } from '../schema.ts'
import type { LogSink } from '../sink.ts'

export interface ShippingSettings {
  readonly ship: ShipSettings
  readonly ship_max_bytes: number
  /** The place for a copy of the access log: a file, or the host's syslog with the number of a facility. */
  readonly accessLog?: { readonly path: string } | { readonly facility: number } | undefined
}

/** A sink as the settings describe it. */
export interface SinkSpec {
  /** The key in `log.ship`, or `access_log`. The positions are saved under this name. */
  readonly name: string
  /** The sink is created again when its settings change. */
  readonly settings: object
  /** The filter: the only log that the sink gets. Default: all logs, and the history. */
  readonly onlyLog?: string
  /** True if a new sink begins with the next line. Default: it begins with the oldest line. */
  readonly skipsOldLines?: boolean
  readonly create: (deps: Deps) => Promise<LogSink<LogRecord>>
}

/** Creates a sink without I/O, and never throws. A problem with the settings, such as a missing file, is an error of `write`. */
type CreateSink<Settings> = (settings: Settings, deps: Deps) => LogSink<LogRecord>

/** The sinks that `log.ship` can name. */
const SINKS: {
  readonly [Name in keyof ShipSettings]-?: () => Promise<CreateSink<NonNullable<ShipSettings[Name]>>>
} = {
  syslog: async () => (await import('../drivers/sinks/syslog-server.ts')).syslogServerSink,
  elasticsearch: async () => (await import('../drivers/sinks/elasticsearch.ts')).elasticsearchSink,
  otlp: async () => (await import('../drivers/sinks/otlp.ts')).otlpSink,
  file: async () => (await import('../drivers/sinks/file.ts')).jsonFileSink,
}

const ACCESS_LOG_SINK = 'access_log'
export const SINK_NAMES = [...Object.keys(SINKS), ACCESS_LOG_SINK]

export function sinksOf({ ship, accessLog }: ShippingSettings): SinkSpec[] {
  const sinks = (Object.keys(SINKS) as (keyof ShipSettings)[]).flatMap((name): SinkSpec[] => {
    const settings = ship[name]
    if (settings === undefined) return []
    const load = SINKS[name] as () => Promise<CreateSink<object>>
    return [{ name, settings, create: async deps => (await load())(settings, deps) }]
  })
  return accessLog === undefined ? sinks : [...sinks, accessLogSink(accessLog)]
}

function accessLogSink(settings: NonNullable<ShippingSettings['accessLog']>): SinkSpec {
  return {
    name: ACCESS_LOG_SINK,
    settings,
    onlyLog: ACCESS_LOG,
    skipsOldLines: true, // the host's syslog would give half a million old requests the time of today
    create: async () =>
      'path' in settings
        ? (await import('../drivers/sinks/file.ts')).textFileSink(settings.path)
        : syslogSink({ facility: settings.facility, tag: 'haproxy' }),
  }
}

/** True if a log passes the filter of a sink. */
export function takesLog({ onlyLog }: Pick<SinkSpec, 'onlyLog'>, log: string): boolean {
  return onlyLog === undefined || onlyLog === log
}
