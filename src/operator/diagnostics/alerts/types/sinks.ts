/** Alerts about the sinks of `log.ship`. `why/sinks.ts` raises them for all hosts together. */
import { age, count, type AlertTypes, ifKnown, say, size } from '../../../../base/tools/index.ts'

/**
 * A problem with one log sink (a key of `log.ship`) on the listed `hosts`. `problem` is the sink's error
 * message. Bytes and records are summed over these hosts.
 */
export type SinkAlert = { readonly sink: string; readonly hosts: readonly string[] } & (
  | { readonly code: 'sink-fails'; readonly problem?: string; readonly forMs?: number }
  | { readonly code: 'sink-behind'; readonly behindMs: number; readonly bytes: number }
  | { readonly code: 'sink-lost'; readonly bytes: number }
  | { readonly code: 'sink-rejects'; readonly records: number; readonly problem: string | undefined }
)

/**
 * The properties that all sink alerts share. They are only warnings, because services and requests never
 * wait for a sink.
 */
const SINK = {
  topic: 'host',
  level: 'warning',
  subject: ({ sink }: { readonly sink: string }) => sink,
} as const

export const SINK_ALERTS: AlertTypes<SinkAlert> = {
  'sink-fails': {
    ...SINK,
    sentence: ({ sink, hosts, problem, forMs }) =>
      say`log.ship.${sink} on ${hosts} has failed for ${age(forMs)}: ${problem}. Services and requests are not affected. The lines wait on the disk, up to log.ship_max_bytes for each log`,
  },
  'sink-behind': {
    ...SINK,
    sentence: ({ sink, hosts, behindMs, bytes }) =>
      say`log.ship.${sink} on ${hosts} is ${age(behindMs)} behind${ifKnown` (${size(bytes)})`}. Services and requests are not affected. If that grows, the sink is too slow or a service writes too much, and the oldest lines will be lost`,
  },
  'sink-lost': {
    ...SINK,
    sentence: ({ sink, hosts, bytes }) =>
      bytes === 0
        ? say`log.ship.${sink} on ${hosts} may lack lines, because a log was emptied or shortened, for example by a power failure. The sink gets a record that names the log`
        : say`log.ship.${sink} on ${hosts} has lost lines${ifKnown` (${size(bytes)})`}: they were deleted before the sink had them. It gets a record for each gap. To keep more lines, raise log.ship_max_bytes`,
  },
  'sink-rejects': {
    ...SINK,
    sentence: ({ sink, hosts, records, problem }) =>
      say`log.ship.${sink} on ${hosts} has rejected ${count(records, 'record')} for good: ${problem}. The other lines go on, and muster logs shows what the host still has`,
  },
}
