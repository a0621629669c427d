/** Provides the failover logic with the list of hosts, and with the hosts that each pool depends on. */
import type { listPublicDomains } from '../../balancer/haproxy/index.ts'
import type { ClusterHost, PoolHosts } from '../../balancer/vip/index.ts'
import { createNetworkMatcher, parseHostPort } from '../../base/tools/index.ts'
import { getLocalReplicas, listAnnouncedPools } from '../../cluster/tags/index.ts'
import type { Serf, SerfMember } from '../../gossip/serf/index.ts'
import type { Topology } from '../../replicas/applications/index.ts'
import type { BalancerWiring } from './balancer-wiring.ts'

/**
 * Lists the cluster's hosts. Hosts that are named in a release come first, because the failover logic
 * only probes a limited number of hosts, and a malicious member can't forge the list in a release.
 */
export function listClusterHosts(serf: Serf, topologies: readonly Topology[]): ClusterHost[] {
  const members = serf.members().filter(({ status }) => status !== 'left')
  const { port } = serf.local()
  const released = new Set(topologies.flatMap(({ hosts }) => hosts))
  const named = new Set(topologies.flatMap(({ balancers }) => balancers))
  const unknown = [...released].filter(ip => members.every(member => member.ip !== ip))
  return [
    ...unknown.map(ip => ({ node: undefined, ip, port, isAlive: ip === serf.local().ip })),
    ...members.map(({ name, ip, port, status }) => ({
      node: name,
      ip,
      port,
      isAlive: status !== 'failed',
    })),
  ]
    .map(host => ({ ...host, isNamedBalancer: named.has(host.ip) }))
    .sort((a, b) => Number(released.has(b.ip)) - Number(released.has(a.ip)))
}

/**
 * Returns, for each pool, its servers and the IP addresses of the hosts that run it or can start it on
 * demand.
 */
export function listPoolHosts(
  balancing: BalancerWiring,
  serf: Serf,
  topologies: readonly Topology[],
  namesOf: typeof listPublicDomains,
): PoolHosts[] {
  const released = new Map(topologies.flatMap(({ pools }) => [...pools]))
  const members = serf
    .members()
    .filter(({ status }) => status !== 'left')
    .map(member => ({
      ip: member.ip,
      pools: listAnnouncedPools(member),
      asleep: listScaleToZeroPools(member),
    }))
  return balancing.balancer.status().pools.map(({ name: pool, servers, staticServers }) => {
    const settings = balancing.settings().pools[pool]
    const isAllowed = createNetworkMatcher(settings?.allow_servers)
    const ipsWith = (key: 'pools' | 'asleep') =>
      members.flatMap(member => (member[key].includes(pool) && isAllowed(member.ip) ? member.ip : []))
    const { hosts = [], backing = [] } = released.get(pool) ?? {}
    const fixed = staticServers.map(({ address, state }) => ({
      ip: parseHostPort(address, 0)?.host ?? '',
      state,
    }))
    return {
      pool,
      names: namesOf({ [pool]: settings ?? {} }),
      servers: [...servers, ...fixed].map(({ ip, state }) => ({ ip, isReady: state === 'ready' })),
      hosts: [...hosts, ...ipsWith('pools')],
      wakesOn: ipsWith('asleep'),
      backing,
    }
  })
}

/**
 * Returns the pools of the member's services that can scale to zero. In these pools, a request can
 * start the first replica.
 */
export function listScaleToZeroPools(member: SerfMember): string[] {
  return [...getLocalReplicas(member).values()].flatMap(({ min, pool = [] }) => (min === 0 ? pool : []))
}
