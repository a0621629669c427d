/**
 * Assigns each new host its cluster address. The address is on a private network if the host shares one
 * with the other hosts, and inside the WireGuard tunnel otherwise (docs/decisions/0067).
 */
import { isDeepStrictEqual } from 'node:util'
import { toHostLabel } from '../../application/index.ts'
import { isPrivate } from '../../base/tools/index.ts'
import { findFreeTunnelIp, type Peer, toSubnet, buildTunnel } from '../protocol/tunnel.ts'
import {
  checkAddress,
  hasOnlySelfReportedIp,
  listKnownTunnelPeers,
  listRecordedPeers,
  listNetworkRoutes,
} from './addresses.ts'
import { isRunningBalancer } from './balancers.ts'
import { type HostFacts, ipsOf, isPublic, labelsOf, filterMembers } from './facts.ts'
import {
  listRemovedHostIps,
  listIpsWithStatus,
  listNewHosts,
  listHostsWithRoles,
  findHostIpsInReleases,
  type Site,
} from './site.ts'
import type { RuleResults } from './steps.ts'

/**
 * A placeholder address for a host that will be inside the tunnel, but hasn't been assigned an IP
 * address yet.
 */
const IN_TUNNEL = 'tunnel'

/** Maps each host to its cluster address, or to undefined if the host chooses the address itself. */
type Addresses = Map<HostFacts, string | undefined>

/**
 * Plans the tunnel's setup where it is needed, including each host's list of peers.
 * @returns the cluster address of each host
 */
export function* planNetwork(
  site: Pick<
    Site,
    'intent' | 'facts' | 'application' | 'hosts' | 'members' | 'trustedMembers' | 'named'
  >,
): RuleResults<Addresses> {
  const ips = yield* chooseNetworks(site)
  const taken: Pick<Peer, 'ip' | 'isInside'>[] = [
    ...listRecordedPeers(site),
    ...site.members.map(({ agent }) => ({ ip: agent.ip, isInside: false })),
  ]
  for (const host of listNewHosts(site)) {
    const isInside = ips.get(host) === IN_TUNNEL
    const ip = isInside ? findFreeTunnelIp(taken, listNetworkRoutes(site.hosts)) : ips.get(host)
    const [recorded] = findHostIpsInReleases(site, host.label)
    ips.set(host, ip)
    if (ip !== undefined) taken.push({ ip, isInside })
    if (!isInside) yield* ip === undefined ? [] : checkAddress(site, host, ip)
    else if (ip === undefined) yield { code: 'tunnel-full', host: host.label }
    else if (recorded !== undefined && !site.application.wireguard)
      yield { code: 'network-changed', host: host.label, recorded }
  }
  const inside = taken.find(({ isInside }) => isInside)
  if (inside !== undefined) yield* planTunnel(site, ips, toSubnet(inside.ip))
  else yield* planObsoletePeerRemoval(site, ips)
  return ips
}

/**
 * Chooses the hosts between which to test a connection over their private addresses. Two clouds can
 * assign the same private addresses, so only a successful connection proves that two hosts share a
 * network.
 */
export function chooseHostsToProbe(
  site: Pick<Site, 'application' | 'hosts' | 'members' | 'trustedMembers' | 'named'>,
): { from: HostFacts | undefined; to: HostFacts[] } {
  const ips = collectKnownAddresses(site)
  const candidates = site.hosts.filter(
    host => !ips.has(host) && !site.application.wireguard && ipsOf(host).some(isPrivate),
  )
  const subnets = listRecordedPeers(site).flatMap(({ ip, isInside }) => (isInside ? toSubnet(ip) : []))
  const outside = [...ips.keys()].filter(host => !subnets.includes(toSubnet(ips.get(host) ?? '')))
  const from = ips.size > 0 ? (outside.find(isRunningBalancer) ?? outside[0]) : candidates[0]
  return { from, to: from === undefined ? [] : candidates.filter(host => host !== from) }
}

function* chooseNetworks(
  site: Pick<Site, 'facts' | 'application' | 'hosts' | 'members' | 'trustedMembers' | 'named'>,
): RuleResults<Addresses> {
  const { hosts, facts } = site
  const ips = collectKnownAddresses(site)
  const { from, to } = chooseHostsToProbe(site)
  const undialed = to.filter(({ label }) => facts.ways[label] === undefined)
  if (undialed.length > 0) yield { code: 'private-network', hosts: labelsOf(undialed) }
  const reached = to.filter(({ label }) => facts.ways[label] !== null)
  for (const host of reached) ips.set(host, facts.ways[host.label]?.ip ?? predictIp(site, host))
  if (from !== undefined && !ips.has(from) && (reached.length > 0 || hosts.length === 1))
    ips.set(from, facts.ways[reached[0]?.label ?? '']?.from)
  return new Map(hosts.map(host => [host, ips.has(host) ? ips.get(host) : IN_TUNNEL]))
}

/**
 * Predicts the address of a reinstalled host, because Muster can't test a connection to the host until
 * Muster is installed on it again. Returns the recorded address if the host still has that address, and
 * otherwise the host's first private address.
 */
function predictIp(
  site: Pick<Site, 'application' | 'trustedMembers'>,
  host: HostFacts,
): string | undefined {
  const [recorded] = findHostIpsInReleases(site, host.label)
  return recorded && (ipsOf(host).includes(recorded) ? recorded : ipsOf(host).find(isPrivate))
}

/**
 * Returns the cluster addresses that are already determined, keyed by host. A reinstalled host gets its
 * previous address back, because the releases refer to that address.
 */
function collectKnownAddresses(
  site: Pick<Site, 'application' | 'hosts' | 'members' | 'trustedMembers' | 'named'>,
): Addresses {
  const { hosts, members, application } = site
  const choosesItself =
    application.wireguard === false || members.some(({ agent }) => isPublic(agent.ip))
  const ips: Addresses = new Map()
  for (const host of hosts) {
    const used = [...ips.values(), ...members.map(({ agent }) => agent.ip)]
    const vacant = listRecordedPeers(site).filter(
      ({ ip, isInside }) => !used.includes(ip) && (isInside || ipsOf(host).includes(ip)),
    )
    const former =
      vacant.find(({ label }) => label === host.label) ??
      vacant.find(peer => isEarlierEntryForHost(site, host, peer))
    const ip = host.muster?.agent?.ip ?? host.bind ?? former?.ip
    if (ip !== undefined || choosesItself) ips.set(host, ip)
  }
  return ips
}

function* planTunnel(
  site: Pick<Site, 'intent' | 'application' | 'hosts' | 'members' | 'trustedMembers' | 'named'>,
  ips: Addresses,
  subnet: string,
): RuleResults {
  // Only hosts with a private cluster address can join, because a public address can't be both the
  // tunnel's endpoint and an address routed through it.
  const joined = site.hosts.filter(host => isPrivate(ips.get(host) ?? ''))
  const peerByHost = new Map(
    joined.map(host => [host, buildPeer(site, host, ips.get(host) ?? '', subnet)]),
  )
  for (const { label: host, muster, system } of joined) {
    const packages = [
      'wireguard-tools',
      'iproute2',
      ...(system.has.includes('wireguard') ? [] : ['wireguard-go']),
    ]
    if (muster?.network.tunnelKey === undefined) yield { kind: 'tunnel-key', host, packages }
  }
  const balancerPeers = listKnownTunnelPeers(site.hosts.filter(isRunningBalancer))
  const isKept = createKeptPeerFilter(site)
  const added: Peer[] = []
  for (const [host, self] of peerByHost) {
    const before = host.muster?.network.tunnel
    // The peer list also needs the hosts that this deploy doesn't reach. Take them from the load
    // balancers' records, and from this host's own previous list. Other hosts' lists aren't trusted.
    const input = buildTunnel(self, [
      ...peerByHost.values(),
      ...[...balancerPeers, ...(before?.peers ?? [])].filter(isKept),
    ])
    added.push(...input.peers.filter(({ ip }) => !before?.peers.some(peer => peer.ip === ip)))
    if (!isDeepStrictEqual(input, before))
      yield { kind: 'tunnel', host: host.label, peers: labelsOf(input.peers), input }
    const absent = input.peers.filter(peer => ![...peerByHost.values()].includes(peer))
    if (!host.muster?.agent && absent.length > 0)
      yield { code: 'tunnel-incomplete', host: host.label, peers: labelsOf(absent) }
  }
  for (const [host, self] of peerByHost) {
    const holder = findConflictingPeer(site, host, self, [...peerByHost.values()])
    const [member] = filterMembers([host])
    if (holder !== undefined) yield { code: 'address-taken', host: host.label, holder: holder.label }
    else if (member && !self.isInside && added.includes(self) && hasOnlySelfReportedIp(site, member))
      yield { code: 'address-changed', host: host.label, ip: self.ip }
  }
}

/**
 * Removes obsolete peers from the hosts' WireGuard configuration. This rule applies when no host uses
 * an address inside the tunnel anymore. Obsolete peers remain if an interrupted deploy updated only the
 * load balancers. Without this rule, a removed host would keep its tunnel to the remaining hosts.
 */
function* planObsoletePeerRemoval(
  site: Pick<Site, 'intent' | 'application' | 'hosts' | 'members' | 'trustedMembers' | 'named'>,
  ips: Addresses,
): RuleResults {
  const isKept = createKeptPeerFilter(site)
  const reachedIps = [...ips.values()]
  for (const { label, muster } of site.hosts) {
    const before = muster?.network.tunnel
    const peers = before?.peers.filter(peer => isKept(peer) || reachedIps.includes(peer.ip)) ?? []
    if (before !== undefined && peers.length < before.peers.length)
      yield { kind: 'tunnel', host: label, peers: labelsOf(peers), input: { ...before, peers } }
  }
}

/**
 * Builds a host's entry for the peer lists. Only the public key and the endpoint come from the host
 * itself. Until the host has a key, its label serves as a placeholder.
 */
function buildPeer(
  site: Pick<Site, 'hosts' | 'members' | 'named'>,
  { label, muster, publicIps }: HostFacts,
  ip: string,
  subnet: string,
): Peer {
  const { publicKey = label, port = 0 } = muster?.network.tunnelKey ?? {}
  const recorded = listRecordedPeers(site).find(peer => peer.ip === ip && peer.publicKey === publicKey)
  return {
    label: recorded?.label ?? label,
    ip,
    isInside: toSubnet(ip) === subnet,
    publicKey,
    publicIps: [...publicIps],
    port,
  }
}

/** Finds another peer that already has this host's tunnel address or public key. */
function findConflictingPeer(
  site: Pick<Site, 'application' | 'hosts' | 'members' | 'trustedMembers' | 'named'>,
  host: HostFacts,
  self: Peer,
  reached: readonly Peer[],
): Peer | undefined {
  const clashes = (peer: Peer) =>
    peer !== self && (peer.ip === self.ip || peer.publicKey === self.publicKey)
  const recorded = listRecordedPeers(site).filter(clashes)
  const isRecorded = recorded.some(
    ({ ip, publicKey }) => ip === self.ip && publicKey === self.publicKey,
  )
  // A recorded peer already has both this address and this key, so they belong to this host. Any other
  // host that claims them is at fault, and is refused when this function or `checkAddress` checks it.
  if (isRecorded) return undefined
  return reached.find(clashes) ?? recorded.find(peer => !isEarlierEntryForHost(site, host, peer))
}

/**
 * Returns true if a recorded peer is an earlier entry for this host. That is the case if the labels
 * match. Another application may use a different label for the host, so a matching public address is
 * accepted too. However, a host can lie about its public address, so that match only counts if the peer
 * is neither alive nor listed in `muster.yaml`.
 */
function isEarlierEntryForHost(
  site: Pick<Site, 'application' | 'trustedMembers'>,
  host: HostFacts,
  peer: Peer,
): boolean {
  const isInFile = site.application.hosts.some(
    ({ destination }) => toHostLabel(destination) === peer.label,
  )
  const isVacant = !isInFile && !listIpsWithStatus(site, 'alive').includes(peer.ip)
  return peer.label === host.label || (isVacant && ipsOf(host).includes(peer.publicIps[0] ?? ''))
}

/**
 * Returns a predicate for the peers that stay in the tunnel. A peer is removed once no application uses
 * it, unless it is still running. A running host needs the tunnel even to leave the cluster.
 */
function createKeptPeerFilter(
  site: Pick<Site, 'intent' | 'application' | 'hosts' | 'members' | 'trustedMembers' | 'named'>,
): (peer: Peer) => boolean {
  const { trustedMembers, application, intent } = site
  const dropped = listRemovedHostIps(site)
  const kept = [
    ...listHostsWithRoles(site).map(({ ip }) => ip),
    ...listIpsWithStatus(site, 'alive'),
    ...listIpsWithStatus(site, 'failed').filter(ip => !dropped.includes(ip)),
    ...trustedMembers
      .flatMap(({ agent }) => agent.applications)
      .flatMap(({ name, hosts }) => (name === application.name ? [] : Object.values(hosts))),
  ]
  return ({ ip }) => intent.skipped.length > 0 || kept.includes(ip)
}
