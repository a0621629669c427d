import type { RequestOf } from '../../cluster/api/index.ts'
import { sumOf } from '../../base/tools/index.ts'
import type { PoolSample, ServerSample } from '../../balancer/metrics/index.ts'

export type PoolCounts = RequestOf<'POST /internal/counts'>['body']['pools'][number]

/** The counts of one pool on one balancer in one second. `Second` explains the fields. */
export type Counts = Omit<PoolCounts, 'pool'>

/**
 * The counts of one pool on this balancer in one second. `ready` is the number of servers in traffic.
 */
export type OwnCounts = Counts & { readonly ready: number }

/** Turns the sample of a pool and of its servers into the counts of one second. */
export function ownCountsOf(
  pool: PoolSample,
  servers: readonly Pick<ServerSample, 'open' | 'tunnels'>[],
  { spanMs, concurrency }: { spanMs: number; concurrency: number | undefined },
): OwnCounts {
  const { open, queued, waiting } = pool
  const seconds = Math.max(0.5, spanMs / 1_000)
  const tunnels = Math.min(open, sumOf(servers, 'tunnels'))
  const inFlight = open - tunnels
  const isCrowded = concurrency !== undefined && open > concurrency && servers.length > 0
  const working = isCrowded
    ? servers.reduce((sum, server) => sum + Math.min(concurrency, server.open - server.tunnels), 0)
    : inFlight
  return {
    arrived: pool.requests / seconds,
    good: Math.max(0, pool.responses - pool.errors) / seconds,
    // A request whose client has given up has failed.
    failed: (pool.errors + pool.clientAborts) / seconds,
    inFlight,
    excess: Math.max(0, inFlight - queued - waiting - working),
    queued,
    // Old workers get no new requests. What they keep for long are tunnels and streams.
    tunnels: tunnels + pool.openInOldWorkers,
    ready: pool.ready,
  }
}
