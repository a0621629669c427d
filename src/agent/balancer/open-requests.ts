import { formatAddress, MusterError, sumOf } from '../../base/tools/index.ts'
import type { Balancer, CountRequests } from '../../balancer/haproxy/index.ts'
import { poolOf } from '../../balancer/pool/index.ts'

/**
 * Asks HAProxy for the open requests of all servers.
 * @returns a function that gives the number for one server. Undefined if HAProxy does not answer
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
  return (pool, address) => {
    // A template can name this pool's backends freely. So count the requests in all backends
    // except those of other pools.
    const otherPools = pools.map(({ name }) => name).filter(name => name !== pool)
    const counts = [...(requests.get(address)?.servers ?? [])]
    const own = counts.filter(([server]) => !otherPools.includes(poolOf(server)))
    return sumOf(own, ([, count]) => count)
  }
}
