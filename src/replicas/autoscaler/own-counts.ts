import { sumOf } from '../../base/tools/index.ts'
import type { LoadCounters, PoolSample, ServerSample } from '../../balancer/metrics/index.ts'

/** The counts of one pool in one second. */
export type PoolCounts = LoadCounters & { readonly requests: number }

/**
 * Converts the samples of a pool and its servers to per-second counts. Denied requests are excluded,
 * because they never reach a server.
 */
export function computePoolCounts(
  pool: PoolSample,
  servers: readonly Pick<ServerSample, 'open' | 'tunnels'>[],
  { spanMs, concurrency }: { spanMs: number; concurrency: number | undefined },
): PoolCounts {
  const { open, queued, waiting, denied } = pool
  const errors = pool.errors - pool.deniedErrors
  const seconds = Math.max(0.5, spanMs / 1_000)
  const tunnels = Math.min(open, sumOf(servers, 'tunnels'))
  const inFlight = open - tunnels
  const isCrowded = concurrency !== undefined && open > concurrency && servers.length > 0
  const working = isCrowded
    ? servers.reduce((sum, server) => sum + Math.min(concurrency, server.open - server.tunnels), 0)
    : inFlight
  return {
    requests: Math.max(0, pool.requests - denied) / seconds,
    good: Math.max(0, pool.responses - denied - errors) / seconds,
    // A request also counts as lost if its client gave up.
    lost: (errors + pool.clientAborts) / seconds,
    inFlight,
    excess: Math.max(0, inFlight - queued - waiting - working),
    queued,
    // Count the connections that old HAProxy workers still hold after a reload as tunnels. Those
    // workers get no new requests, so any connection that stays open for long is a tunnel or a stream.
    tunnels: tunnels + pool.openInOldWorkers,
  }
}
