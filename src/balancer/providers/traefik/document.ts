/**
 * Converts the servers of cluster members into the configuration document for Traefik's HTTP provider.
 * This file does no I/O.
 */
import type { TraefikDocument } from '../../../cluster/api/index.ts'
import { formatAddress } from '../../../base/tools/index.ts'
import type { WantedServer } from '../../pool/index.ts'

/** Returns whether an operator has drained a server, and whether that drain is forced. */
export type DrainLookup = (server: WantedServer) => 'forced' | 'drained' | undefined

/**
 * Chooses the servers of one pool that Traefik should use. Traefik has no drain state, so a draining
 * server is left out. The following servers are only used if the pool has nothing better:
 * - outdated servers
 * - servers that an operator has drained without force
 * - servers on a failed member
 */
export function chooseServers(servers: readonly WantedServer[], drainOf: DrainLookup): WantedServer[] {
  const usable = servers.filter(
    server =>
      (server.liveness === 'alive' || server.liveness === 'failed') &&
      server.state !== 'draining' &&
      server.weight > 0 &&
      server.agent !== 'gone' &&
      // Skip containers that are in the pool only because of their labels. Such containers must be
      // allowed by a Muster load balancer's `labels.pools` setting, which doesn't apply to Traefik.
      server.isLabeled !== true &&
      drainOf(server) !== 'forced',
  )
  const reached = usable.filter(({ liveness, agent }) =>
    agent === undefined ? liveness === 'alive' : agent === 'answers',
  )
  const undrained = reached.filter(server => drainOf(server) === undefined)
  const current = undrained.filter(({ isOutdated }) => isOutdated !== true)
  // Use the servers of failed members as a last resort, because it may only be the network between the
  // agents that has failed.
  const failed = usable.filter(({ liveness }) => liveness === 'failed')
  return [current, undrained, reached].find(chosen => chosen.length > 0) ?? failed
}

/**
 * Builds the configuration for Traefik's HTTP provider. Traefik refuses a document that has any unknown
 * field. Pools and servers are sorted to keep the document stable, because Traefik rebuilds everything
 * whenever it changes.
 * @param checks the path of the health check, by pool
 */
export function toTraefikDocument(
  pools: ReadonlyMap<string, readonly WantedServer[]>,
  checks: Readonly<Record<string, string>>,
): TraefikDocument {
  const services = [...pools.keys()].sort().map(pool => {
    const byAddress = new Map(pools.get(pool)?.map(server => [formatAddress(server), server.weight]))
    const servers = [...byAddress]
      .sort(([a], [b]) => (a < b ? -1 : 1))
      .map(([address, weight]) => ({ url: `http://${address}`, weight }))
    const path = Object.hasOwn(checks, pool) ? checks[pool] : undefined
    const check = path !== undefined && { healthCheck: { path, interval: '5s', timeout: '4s' } }
    return [pool, { loadBalancer: { servers, ...check } }] as const
  })
  return { http: { services: Object.fromEntries(services) } }
}
