/** Turns the servers of members into the document of Traefik's HTTP provider. Pure. */
import type { TraefikDocument } from '../../../cluster/api/index.ts'
import { formatAddress } from '../../../base/tools/index.ts'
import type { WantedServer } from '../../pool/index.ts'

/** Tells how an operator has drained a server. */
export type DrainOf = (server: WantedServer) => 'forced' | 'drained' | undefined

/**
 * Returns the servers of one pool that get requests. Traefik has no state between in and out, so a server that
 * drains is left out. Doubtful servers are used only if the pool has no other.
 */
export function chooseServers(servers: readonly WantedServer[], drainOf: DrainOf): WantedServer[] {
  const usable = servers.filter(
    server =>
      (server.liveness === 'alive' || server.liveness === 'failed') &&
      server.state !== 'draining' &&
      server.weight > 0 &&
      server.agent !== 'gone' &&
      // Only a balancer's operator can admit a container that its labels have put into a pool.
      server.isLabeled !== true &&
      drainOf(server) !== 'forced',
  )
  const reached = usable.filter(({ liveness, agent }) =>
    agent === undefined ? liveness === 'alive' : agent === 'answers',
  )
  const undrained = reached.filter(server => drainOf(server) === undefined)
  const current = undrained.filter(({ isOutdated }) => isOutdated !== true)
  // Perhaps only the network between the agents has failed.
  const failed = usable.filter(({ liveness }) => liveness === 'failed')
  return [current, undrained, reached].find(chosen => chosen.length > 0) ?? failed
}

/**
 * Traefik refuses a document with one unknown field, and builds all anew after each change. So the order is fixed.
 * @param checks the path of the health check, by pool
 */
export function toDocument(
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
