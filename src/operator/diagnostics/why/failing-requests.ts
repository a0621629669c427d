import type { FailureList } from '../../../cluster/api/index.ts'
import { sumOf } from '../../../base/tools/index.ts'
import type { Facts } from '../alerts/facts.ts'
import { type AllMetrics, buildFailureList } from '../traffic/cluster-metrics.ts'

const POOLS_MAX = 4

/**
 * Selects the failed and slow requests that match the search term. For a site or a pool, the result has
 * both kinds. For a server, it has only that server's failed requests.
 * @returns one list for each pool that has such requests, for at most `POOLS_MAX` pools
 */
export function selectFailingRequests(all: AllMetrics, facts: Facts): FailureList[] {
  const { searchTerm = '', servers, titles, routes = [] } = facts
  const titled = [...(titles ?? [])].flatMap(([pool, title]) => (title === searchTerm ? pool : []))
  const wholePools = new Set([searchTerm, ...titled, ...routes.map(({ pool }) => pool)])
  const lists = [...new Set([...wholePools, ...servers.map(({ pool }) => pool)])].flatMap(pool => {
    const list = buildFailureList({ ...all, query: { ...all.query, pool } })
    if (wholePools.has(pool)) return list
    const names = servers.filter(server => server.pool === pool).map(({ name }) => name)
    const requests = list.requests.filter(
      ({ server }) => server !== undefined && names.includes(server),
    )
    return { ...list, requests, failed: sumOf(requests, 'count'), others: 0, slow: undefined }
  })
  return lists.filter(({ failed, slow }) => failed > 0 || slow !== undefined).slice(0, POOLS_MAX)
}
