/** Finds the servers and members that match a search term. */
import { formatAddress } from '../../../base/tools/index.ts'
import {
  matchesName,
  type NamedServer,
  resolveServer,
  toNamedServer,
} from '../../../balancer/pool/index.ts'
import type { SerfMember } from '../../../gossip/serf/index.ts'
import { listAnnouncedPools, readEndpoints, getLocalReplicas } from '../../../cluster/tags/index.ts'

/**
 * Returns true if the search term refers to the server or its pool. An undefined term matches all
 * servers.
 */
export function matchesServer(searchTerm: string | undefined, server: NamedServer): boolean {
  return searchTerm === undefined || searchTerm === server.pool || matchesName(searchTerm, server)
}

/**
 * Returns true if the search term refers to the member, or to one of its servers or pools.
 * @param defaultPool the pool for members that run HashiCorp's Serf instead of Muster
 */
export function matchesMember(searchTerm: string, member: SerfMember, defaultPool: string): boolean {
  const { name, ip } = member
  if ([name, ip, formatAddress(member)].includes(searchTerm)) return true
  // A member without a ready service has no endpoints, but it still announces its pool.
  const pool = searchTerm.replace(`/${name}`, '') // the term is `POOL` or `POOL/MEMBER`
  if (listAnnouncedPools(member).includes(pool) || getLocalReplicas(member).has(searchTerm)) return true
  const { endpoints } = readEndpoints(member, defaultPool)
  return endpoints.some(endpoint => matchesServer(searchTerm, { name, ip, ...endpoint }))
}

/**
 * Finds the server that a search term refers to, and returns the name under which the event log lists
 * that server.
 */
export function resolveEventLogServerName(
  searchTerm: string,
  servers: readonly { readonly pool: string; readonly name: string; readonly address: string }[],
): string {
  const namedServers = servers.map(({ pool, name, address }) => toNamedServer(pool, name, address))
  return resolveServer(searchTerm, namedServers).server
}
