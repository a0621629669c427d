/**
 * The messages of this module: the alerts for a service that is waiting to stop, and the reason for
 * refusing a drain.
 */
import {
  type AlertTypes,
  count,
  ifKnown,
  say,
  createSentenceFormatter,
  type Sentences,
  shell,
  NORMAL_START_MS,
} from '../../base/tools/index.ts'
import { SERVICE_ALERT_FIELDS } from '../../host/supervisor/sentences.ts'

/** The server counts of a pool that a drain would leave below `min_servers`. */
export interface ServerCounts {
  readonly pool: string
  /** The number of servers that are in rotation now. */
  readonly has: number
  /** The number of servers that the drain would take out of rotation. */
  readonly drained: number
  readonly min: number
}

/**
 * The reason for refusing a drain: too few servers would remain in a pool. `left` is the number that
 * would remain, as counted by the load balancer `balancer`.
 */
export type PoolBelowMinimum = Omit<ServerCounts, 'drained'> & {
  readonly code: 'below-minimum'
  readonly balancer: string
  /**
   * The number of servers that the drain would take out of rotation (the same as
   * `ServerCounts.drained`).
   */
  readonly without: number
  readonly left: number
}

/** An alert about a service that cannot stop yet. */
export type DrainAlert =
  /** A service cannot stop yet, because the load balancers listed in `silent` don't respond. */
  | { readonly code: 'stop-waits'; readonly service: string; readonly silent: readonly string[] }
  /** A service stays in rotation, because HAProxy runs without its agent on the hosts in `silent`. */
  | { readonly code: 'haproxy-waits'; readonly service: string; readonly silent: readonly string[] }
  /**
   * A service cannot stop until the server on `member` is in rotation, because the pool would otherwise
   * have too few servers.
   */
  | { readonly code: 'budget-waits'; readonly service: string; readonly member: string }

const STOP_WAITS = {
  ...SERVICE_ALERT_FIELDS,
  code: 'stop-waits',
  forMs: NORMAL_START_MS,
  summary: ({ service, node }: { readonly service: string; readonly node: string }) =>
    say`${service} cannot stop yet on ${node}`,
} as const

export const DRAIN_ALERTS: AlertTypes<DrainAlert> = {
  'stop-waits': {
    ...STOP_WAITS,
    severity: 'warning',
    description: ({ service, silent }) =>
      say`${service} is being stopped and is waiting for a response from ${silent}`,
    next: ({ silent }) => ['Check that load balancer', shell`muster why ${silent?.[0]}`],
  },
  'haproxy-waits': {
    ...STOP_WAITS,
    severity: 'warning',
    description: ({ service, silent }) =>
      say`${service} keeps running, because HAProxy on ${silent} may still send requests to it, and the agent there is not responding`,
    next: ({ silent }) => say`Restart the agent on ${silent}, or stop HAProxy there`,
  },
  'budget-waits': {
    ...STOP_WAITS,
    severity: 'info',
    description: ({ service, member }) =>
      say`${service} keeps running until ${member} is in rotation, because its pool would otherwise fall below min_servers`,
    next: ({ member }) => ['If this persists, check that member', shell`muster why ${member}`],
  },
}

export const DRAIN_SENTENCES: Sentences<PoolBelowMinimum> = {
  'below-minimum': ({ pool, has, balancer, min, left }) =>
    say`pool ${pool} has ${count(has, 'server')} in rotation on ${balancer} and must keep at least ${min}, but ${left} would remain`,
}

export const toSentence = createSentenceFormatter<DrainAlert | PoolBelowMinimum>({
  code: { ...DRAIN_ALERTS, ...DRAIN_SENTENCES },
})

/** Returns a description such as `2 uploads or downloads`, or undefined if the number is unknown. */
export function describeTransfers(transfers: number | undefined): string | undefined {
  return transfers === 1
    ? '1 upload or download'
    : ifKnown`${transfers} uploads or downloads` || undefined
}
