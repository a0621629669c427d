/** Alerts about the log sinks in `log.ship`. `why/sinks.ts` raises them on behalf of all hosts. */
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

interface SinkFields {
  readonly sink: string
  readonly hosts: readonly string[]
}

const SINK = { topic: 'host', severity: 'warning', subject: ({ sink }: SinkFields) => sink } as const
const FAILS = {
  ...SINK,
  code: 'sink-fails',
  summary: ({ sink, hosts }: SinkFields) => say`Log shipping to ${sink} is failing on ${hosts}`,
  next: ({ sink }: SinkFields) => say`Check the log sink and the setting log.ship.${sink}`,
} as const
const BEHIND = {
  ...SINK,
  code: 'sink-behind',
  summary: ({ sink, hosts }: SinkFields) => say`Log shipping to ${sink} is falling behind on ${hosts}`,
  next: 'Speed up the log sink, or make the services log less. To keep more lines, raise log.ship_max_bytes',
} as const

export const SINK_ALERTS: AlertTypes<SinkAlert> = {
  'sink-fails': {
    ...FAILS,
    description: ({ sink, hosts, problem, forMs }) =>
      say`log.ship.${sink} on ${hosts} has been failing for ${age(forMs)}: ${problem}. Log lines are buffered on disk, up to log.ship_max_bytes per log`,
  },
  'sink-rejects': {
    ...FAILS,
    description: ({ sink, hosts, records, problem }) =>
      say`log.ship.${sink} on ${hosts} permanently rejected ${count(records, 'record')}: ${problem}. Other lines are still being shipped, and "muster logs" shows the lines that are still on the host`,
  },
  'sink-behind': {
    ...BEHIND,
    description: ({ sink, hosts, behindMs, bytes }) =>
      say`log.ship.${sink} on ${hosts} is ${age(behindMs)} behind${ifKnown` (${size(bytes)})`}. If the backlog grows, the oldest lines will be lost`,
  },
  'sink-lost': {
    ...BEHIND,
    description: ({ sink, hosts, bytes }) =>
      bytes === 0
        ? say`log.ship.${sink} on ${hosts} may be missing lines, because a log was emptied or truncated, for example by a power failure. Muster sends the sink a record that names the affected log`
        : say`log.ship.${sink} on ${hosts} lost lines${ifKnown` (${size(bytes)})`}, because they were deleted before they could be shipped. Muster sends the sink a record that marks each gap`,
  },
}
