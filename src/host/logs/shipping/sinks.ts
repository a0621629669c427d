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
  /**
   * Where to send a copy of the access log: either to a file, or to the host's syslog with the given
   * facility number.
   */
  readonly accessLog?: { readonly path: string } | { readonly facility: number } | undefined
}

/** A sink as the settings describe it. */
export interface SinkSpec {
  /** The sink's key in `log.ship`, or `access_log`. The sink's positions are saved under this name. */
  readonly name: string
  /** The sink's settings. The sink is recreated whenever they change. */
  readonly settings: object
  /**
   * If set, the sink receives only this log. By default, it receives all logs, including the event log.
   */
  readonly onlyLog?: string
  /**
   * If true, a new sink only receives the lines written from now on. By default, it starts at the
   * oldest line.
   */
  readonly skipsOldLines?: boolean
  readonly create: (deps: Deps) => Promise<LogSink<LogRecord>>
}

/**
 * Creates a sink. It does no I/O and never throws, so a problem with the settings, such as a missing
 * file, is only reported by `write`.
 */
type CreateSink<Settings> = (settings: Settings, deps: Deps) => LogSink<LogRecord>

/** Loaders for the sinks that can be configured in `log.ship`. */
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

export function listSinks({ ship, accessLog }: ShippingSettings): SinkSpec[] {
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
    // Don't send the lines that are already in the access log. There can be half a million of them, and
    // syslog would stamp them all with the current time.
    skipsOldLines: true,
    create: async () =>
      'path' in settings
        ? (await import('../drivers/sinks/file.ts')).textFileSink(settings.path)
        : syslogSink({ facility: settings.facility, tag: 'haproxy' }),
  }
}

/** Returns true if the sink should receive the given log. */
export function sinkReceivesLog({ onlyLog }: Pick<SinkSpec, 'onlyLog'>, log: string): boolean {
  return onlyLog === undefined || onlyLog === log
}
