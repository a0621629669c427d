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

interface OfSink {
  readonly sink: string
  readonly hosts: readonly string[]
}

const SINK = { topic: 'host', severity: 'warning', subject: ({ sink }: OfSink) => sink } as const
const FAILS = {
  ...SINK,
  code: 'sink-fails',
  summary: ({ sink, hosts }: OfSink) => say`Shipping logs to ${sink} fails on ${hosts}`,
  next: ({ sink }: OfSink) => say`Check the sink, and log.ship.${sink}`,
} as const
const BEHIND = {
  ...SINK,
  code: 'sink-behind',
  summary: ({ sink, hosts }: OfSink) => say`Shipping logs to ${sink} is behind on ${hosts}`,
  next: 'Make the sink faster, or let the services write less. To keep more lines, raise log.ship_max_bytes',
} as const

export const SINK_ALERTS: AlertTypes<SinkAlert> = {
  'sink-fails': {
    ...FAILS,
    description: ({ sink, hosts, problem, forMs }) =>
      say`log.ship.${sink} on ${hosts} has failed for ${age(forMs)}: ${problem}. The lines wait on the disk, up to log.ship_max_bytes for each log`,
  },
  'sink-rejects': {
    ...FAILS,
    description: ({ sink, hosts, records, problem }) =>
      say`log.ship.${sink} on ${hosts} has rejected ${count(records, 'record')} for good: ${problem}. The other lines go on, and muster logs shows what the host still has`,
  },
  'sink-behind': {
    ...BEHIND,
    description: ({ sink, hosts, behindMs, bytes }) =>
      say`log.ship.${sink} on ${hosts} is ${age(behindMs)} behind${ifKnown` (${size(bytes)})`}. If that grows, the oldest lines will be lost`,
  },
  'sink-lost': {
    ...BEHIND,
    description: ({ sink, hosts, bytes }) =>
      bytes === 0
        ? say`log.ship.${sink} on ${hosts} may lack lines, because a log was emptied or shortened, for example by a power failure. The sink gets a record that names the log`
        : say`log.ship.${sink} on ${hosts} has lost lines${ifKnown` (${size(bytes)})`}: they were deleted before the sink had them. It gets a record for each gap`,
  },
}
