/**
 * Checks the IP addresses that hosts report for themselves. `muster deploy` assigns each host its
 * address once, and the load balancers record it. A host's own report must not change that record.
 * Otherwise a compromised host could claim another host's address, and receive the requests and queries
 * meant for that host (docs/decisions/0071).
 */
import { toHostLabel } from '../../application/index.ts'
import { isInFreeTunnelRange, type Peer } from '../protocol/tunnel.ts'
import { isRunningBalancer } from './balancers.ts'
import type { HostFacts, Member } from './facts.ts'
import { findHostIpsInReleases, type Site, willBeBalancer } from './site.ts'
import type { RuleResults } from './steps.ts'

export function* checkAddresses(
  site: Pick<Site, 'application' | 'hosts' | 'members' | 'trustedMembers' | 'named'>,
): RuleResults {
  const balancers = site.members.filter(isRunningBalancer)
  const seen = balancers
    .flatMap(({ agent }) => agent.members)
    .filter(({ status }) => status === 'alive')
  for (const member of site.members) {
    const { ip, node } = member.agent
    // A host that is new, or that `muster.yaml` now lists under another name, has no recorded address.
    // If the host itself is the only source for its address, a load balancer must also see the host at
    // that address, unless no load balancer is running.
    const isSeen = balancers.length === 0 || seen.some(other => other.ip === ip && other.name === node)
    if (!isSeen && hasOnlySelfReportedIp(site, member))
      yield { code: 'address-changed', host: member.label, ip }
    else yield* checkAddress(site, member, ip)
  }
}

/**
 * Yields a finding if `ip` differs from the host's recorded address, or belongs to another host. The
 * operator can confirm a new address by setting `cluster.bind`.
 */
export function* checkAddress(
  site: Pick<Site, 'application' | 'hosts' | 'members' | 'trustedMembers' | 'named'>,
  { label: host, bind }: HostFacts,
  ip: string,
): RuleResults {
  const labels = site.application.hosts.map(({ destination }) => toHostLabel(destination))
  const recorded = listRecordedIps(site, host)
  if (bind === ip || labels.length === 1 || recorded.includes(ip)) return
  const hasIp = (label: string) =>
    listRecordedIps(site, label).includes(ip) ||
    site.members.some(other => other.label === label && other.agent.ip === ip)
  const holder = labels.find(label => label !== host && hasIp(label))
  if (recorded[0] !== undefined)
    yield {
      code: 'address-changed',
      host,
      ip,
      recorded: recorded[0],
      isHearsay: !site.trustedMembers.every(isRunningBalancer),
    }
  else if (holder !== undefined) yield { code: 'address-taken', host, holder }
}

/**
 * Returns true if the only source for a host's IP address is the host itself, so that `checkAddress`
 * has nothing to compare it with.
 */
export function hasOnlySelfReportedIp(
  site: Pick<Site, 'application' | 'hosts' | 'members' | 'trustedMembers' | 'named'>,
  { agent, bind, label }: Member,
): boolean {
  const others = site.trustedMembers.filter(host => host.label !== label)
  const released = others
    .flatMap(host => host.agent.applications)
    .flatMap(({ hosts }) => Object.values(hosts))
  const known = [bind, ...released, ...listRecordedPeers(site, label).map(({ ip }) => ip)]
  return !agent.isBalancer && !known.includes(agent.ip) && listRecordedIps(site, label).length === 0
}

/**
 * Returns the peers from the load balancers' tunnel settings. If no load balancer is running, the other
 * hosts' tunnel settings are used instead. Those hosts are less trustworthy, so a peer inside the
 * tunnel is then ignored unless its address is in a range that Muster would choose for a tunnel.
 * @param about the label of the host being checked. That host's own tunnel settings are ignored, unless
 *   it is or will be a load balancer.
 */
export function listRecordedPeers(
  site: Pick<Site, 'hosts' | 'members' | 'named'>,
  about?: string,
): Peer[] {
  const { hosts, members } = site
  const balancers = hosts.filter(isRunningBalancer)
  if (balancers.length > 0) return listKnownTunnelPeers(balancers)
  const nextBalancers = hosts.filter(host => willBeBalancer(site, host))
  const all = listKnownTunnelPeers([
    ...nextBalancers,
    ...members.filter(({ label }) => label !== about),
  ])
  return all.filter(
    ({ ip, isInside }) => !isInside || isInFreeTunnelRange(ip, listNetworkRoutes(nextBalancers)),
  )
}

export function listKnownTunnelPeers(hosts: readonly HostFacts[]): Peer[] {
  return hosts
    .flatMap(({ muster }) => muster?.network.tunnel ?? [])
    .flatMap(({ self, peers }) => [self, ...peers])
}

export function listNetworkRoutes(hosts: readonly HostFacts[]): string[] {
  return hosts.flatMap(({ muster }) => muster?.network.routes ?? [])
}

function listRecordedIps(
  site: Pick<Site, 'application' | 'hosts' | 'members' | 'trustedMembers' | 'named'>,
  label: string,
): string[] {
  const peers = listRecordedPeers(site, label).filter(peer => peer.label === label)
  return [...findHostIpsInReleases(site, label), ...peers.map(({ ip }) => ip)]
}
