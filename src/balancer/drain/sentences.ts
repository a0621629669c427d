/**
 * The texts of this module: alerts while a service waits to stop, and the reason for refusing a drain.
 */
import { type AlertTypes, count, say, sentenceMaker, type Sentences } from '../../base/tools/index.ts'
import { OF_SERVICE } from '../../host/supervisor/sentences.ts'

/** The server counts of a pool that a drain would leave below `min_servers`. */
export interface ServerCounts {
  readonly pool: string
  /** Servers in traffic now. */
  readonly has: number
  /** Servers that the drain would take out of traffic. */
  readonly drained: number
  readonly min: number
}

/** After a drain, only `left` servers would remain in a pool of `balancer`. */
export type PoolBelowMinimum = Omit<ServerCounts, 'drained'> & {
  readonly code: 'below-minimum'
  readonly balancer: string
  /** The number of servers that the drain would take out of traffic (`ServerCounts.drained`). */
  readonly without: number
  readonly left: number
}

/** A service cannot stop yet. */
export type DrainAlert =
  /** A service cannot be stopped yet, because the balancers in `silent` do not answer. */
  | { readonly code: 'stop-waits'; readonly service: string; readonly silent: readonly string[] }
  /**
   * A service cannot stop until the server of `member` takes traffic. Otherwise the pool would have too
   * few servers.
   */
  | { readonly code: 'budget-waits'; readonly service: string; readonly member: string }

export const DRAIN_ALERTS: AlertTypes<DrainAlert> = {
  'stop-waits': {
    ...OF_SERVICE,
    level: 'error',
    title: { present: 'cannot stop yet', past: 'could not stop' },
    isSymptom: true,
    sentence: ({ service, silent }) =>
      say`${service} is being stopped and waits for a response from ${silent}`,
  },
  'budget-waits': {
    ...OF_SERVICE,
    level: 'warning',
    sentence: ({ service, member }) =>
      say`${service} keeps running until ${member} takes traffic, because its pool would fall below min_servers`,
  },
}

export const DRAIN_SENTENCES: Sentences<PoolBelowMinimum> = {
  'below-minimum': ({ pool, has, balancer, min, left }) =>
    say`pool ${pool} has ${count(has, 'server')} in traffic on ${balancer} and must keep ${min}; ${left} would remain`,
}

export const toSentence = sentenceMaker<DrainAlert | PoolBelowMinimum>({
  code: { ...DRAIN_ALERTS, ...DRAIN_SENTENCES },
})
