/** The questions by which balancers learn each other's traffic, and what the replicas of hosts use. */
import type { Call } from '../cluster/index.ts'
import {
  count,
  flag,
  INVALID,
  type JsonField,
  optional,
  row,
  type RowOf,
  text,
} from '../codec/index.ts'

/** A number that is written in hundredths. */
const decimal: JsonField<number> = {
  write: value => Math.round(value * 100),
  read: count(0.01).read,
}

/** One second of a pool on one balancer. `Second` explains the fields. */
export interface Counts {
  readonly arrived: number
  readonly good: number
  readonly failed: number
  readonly inFlight: number
  readonly excess: number
  readonly queued: number
  readonly tunnels: number
}

export type PoolCounts = Counts & { readonly pool: string }

/** More pools might not fit into one query. */
export const POOLS_IN_CALL_MAX = 6

const poolCounts = row<PoolCounts>({
  pool: text(),
  arrived: decimal,
  good: decimal,
  failed: decimal,
  inFlight: count(),
  excess: count(),
  queued: count(),
  tunnels: count(),
})

const poolCountsList: JsonField<readonly PoolCounts[]> = {
  write: list => list.map(poolCounts.write),
  read: json => {
    const list = Array.isArray(json) ? json.map(poolCounts.read) : [INVALID]
    return list.includes(INVALID) ? INVALID : (list as PoolCounts[])
  },
}

/** A balancer with traffic tells the others. It does not ask them, so a quiet site causes no messages. */
export const COUNTS_CALL: Call<{ balancer: string; pools: readonly PoolCounts[] }, boolean> = {
  name: 'counts',
  request: row({ balancer: text(256), pools: poolCountsList }),
  answer: flag,
  timeoutMs: 1_000,
}

const usageRequest = row({
  service: text(),
  /** The host also looks into the listen queues of its replicas, which takes longer. */
  withBacklog: flag,
})

const usage = row({
  downAfterMs: count(),
  concurrency: optional(decimal, 0),
  /** The serving replicas whose processor time is known since the last question. */
  measured: count(),
  /** Their processor time, and their wait for it. See `Second`. */
  cpu: decimal,
  cpuWait: decimal,
  /** Connections that the replicas have not accepted yet. */
  backlog: count(),
})

export type UsageRequest = RowOf<typeof usageRequest>
export type Usage = RowOf<typeof usage>

export const USAGE_CALL: Call<UsageRequest, Usage> = {
  name: 'usage',
  request: usageRequest,
  answer: usage,
  timeoutMs: 2_000,
}
