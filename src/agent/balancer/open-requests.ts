import { formatAddress, MusterError, sumOf } from '../../base/tools/index.ts'
import type { Balancer, CountRequests } from '../../balancer/haproxy/index.ts'
import { poolOf } from '../../balancer/pool/index.ts'

/**
 * Asks HAProxy how many requests are open on each server.
 * @returns a function that looks up the count for one server, or undefined if HAProxy doesn't respond.
 */
export async function readOpenRequests({
  balancer,
  countRequests,
}: {
  readonly balancer: Balancer
  readonly countRequests: CountRequests
}): Promise<((pool: string, address: string) => number) | undefined> {
  const { pools } = balancer.status()
  const addresses = pools.flatMap(({ servers }) => servers.map(formatAddress))
  const requests = await countRequests(addresses).catch((failure: unknown) => {
    if (failure instanceof MusterError) return undefined
    throw failure
  })
  if (requests === undefined) return undefined
  const names = new Set(pools.map(({ name }) => name))
  return (pool, address) => {
    // A custom template can give this pool's backends any name, so count the requests in every backend
    // that doesn't belong to another pool.
    const counts = [...(requests.get(address)?.servers ?? [])]
    const poolCounts = counts.filter(
      ([server, count]) => count > 0 && (poolOf(server) === pool || !names.has(poolOf(server))),
    )
    return sumOf(poolCounts, ([, count]) => count)
  }
}
