/**
 * Assigns each new host its cluster address. The address is on a private network if the host shares one
 * with the other hosts, and inside the WireGuard tunnel otherwise (docs/decisions/0067).
 */
import { isDeepStrictEqual } from 'node:util'
import { labelOf } from '../../application/index.ts'
import { isPrivate } from '../../base/tools/index.ts'
import { freeTunnelIp, type Peer, subnetOf, tunnelOf } from '../protocol/tunnel.ts'
import { checkAddress, isUnrecorded, peersKnownTo, recordedPeersOf, routesOf } from './addresses.ts'
import { isRunningBalancer } from './balancers.ts'
import { type HostFacts, ipsOf, isPublic, labelsOf, membersOf } from './facts.ts'
import { droppedIpsOf, ipsWithStatus, newHostsOf, placedOf, releasedIpsOf, type Site } from './site.ts'
import type { Findings } from './steps.ts'

/**
 * A placeholder address for a host that will be inside the tunnel, but hasn't been assigned an IP
 * address yet.
 */
const INSIDE = 'tunnel'

/** Maps each host to its cluster address, or to undefined if the host chooses the address itself. */
type Addresses = Map<HostFacts, string | undefined>

/**
 * Plans the tunnel's setup where it is needed, including each host's list of peers.
 * @returns the cluster address of each host
 */
export function* planNetwork(
  site: Pick<Site, 'intent' | 'facts' | 'application' | 'hosts' | 'members' | 'witnesses' | 'named'>,
): Findings<Addresses> {
  const ips = yield* chooseNetworks(site)
  const taken: Pick<Peer, 'ip' | 'isInside'>[] = [
    ...recordedPeersOf(site),
    ...site.members.map(({ agent }) => ({ ip: agent.ip, isInside: false })),
  ]
  for (const host of newHostsOf(site)) {
    const isInside = ips.get(host) === INSIDE
    const ip = isInside ? freeTunnelIp(taken, routesOf(site.hosts)) : ips.get(host)
    const [recorded] = releasedIpsOf(site, host.label)
    ips.set(host, ip)
    if (ip !== undefined) taken.push({ ip, isInside })
    if (!isInside) yield* ip === undefined ? [] : checkAddress(site, host, ip)
    else if (ip === undefined) yield { code: 'tunnel-full', host: host.label }
    else if (recorded !== undefined && !site.application.wireguard)
      yield { code: 'network-changed', host: host.label, recorded }
  }
  const inside = taken.find(({ isInside }) => isInside)
  if (inside !== undefined) yield* planTunnel(site, ips, subnetOf(inside.ip))
  else yield* planLeftoverPeers(site, ips)
  return ips
}

/**
 * Chooses the hosts between which to test a connection over their private addresses. Two clouds can
 * assign the same private addresses, so only a successful connection proves that two hosts share a
 * network.
 */
export function hostsToDial(
  site: Pick<Site, 'application' | 'hosts' | 'members' | 'witnesses' | 'named'>,
): { from: HostFacts | undefined; to: HostFacts[] } {
  const ips = knownAddressesOf(site)
  const candidates = site.hosts.filter(
    host => !ips.has(host) && !site.application.wireguard && ipsOf(host).some(isPrivate),
  )
  const subnets = recordedPeersOf(site).flatMap(({ ip, isInside }) => (isInside ? subnetOf(ip) : []))
  const outside = [...ips.keys()].filter(host => !subnets.includes(subnetOf(ips.get(host) ?? '')))
  const from = ips.size > 0 ? (outside.find(isRunningBalancer) ?? outside[0]) : candidates[0]
  return { from, to: from === undefined ? [] : candidates.filter(host => host !== from) }
}

function* chooseNetworks(
  site: Pick<Site, 'facts' | 'application' | 'hosts' | 'members' | 'witnesses' | 'named'>,
): Findings<Addresses> {
  const { hosts, facts } = site
  const ips = knownAddressesOf(site)
  const { from, to } = hostsToDial(site)
  const undialed = to.filter(({ label }) => facts.ways[label] === undefined)
  if (undialed.length > 0) yield { code: 'private-network', hosts: labelsOf(undialed) }
  const reached = to.filter(({ label }) => facts.ways[label] !== null)
  for (const host of reached) ips.set(host, facts.ways[host.label]?.ip ?? expectedIpOf(site, host))
  if (from !== undefined && !ips.has(from) && (reached.length > 0 || hosts.length === 1))
    ips.set(from, facts.ways[reached[0]?.label ?? '']?.from)
  return new Map(hosts.map(host => [host, ips.has(host) ? ips.get(host) : INSIDE]))
}

/**
 * Predicts the address of a reinstalled host, which can't be tested with a connection until it has
 * Muster again. The result is the recorded address if the host still has it, and otherwise the host's
 * first private address.
 */
function expectedIpOf(
  site: Pick<Site, 'application' | 'witnesses'>,
  host: HostFacts,
): string | undefined {
  const [recorded] = releasedIpsOf(site, host.label)
  return recorded && (ipsOf(host).includes(recorded) ? recorded : ipsOf(host).find(isPrivate))
}

/**
 * Returns the addresses of the hosts for which there is nothing to choose. A reinstalled host gets its
 * previous address back, because the releases refer to that address.
 */
function knownAddressesOf(
  site: Pick<Site, 'application' | 'hosts' | 'members' | 'witnesses' | 'named'>,
): Addresses {
  const { hosts, members, application } = site
  const choosesItself =
    application.wireguard === false || members.some(({ agent }) => isPublic(agent.ip))
  const ips: Addresses = new Map()
  for (const host of hosts) {
    const used = [...ips.values(), ...members.map(({ agent }) => agent.ip)]
    const vacant = recordedPeersOf(site).filter(
      ({ ip, isInside }) => !used.includes(ip) && (isInside || ipsOf(host).includes(ip)),
    )
    const former =
      vacant.find(({ label }) => label === host.label) ??
      vacant.find(peer => isFormerOf(site, host, peer))
    const ip = host.muster?.agent?.ip ?? host.bind ?? former?.ip
    if (ip !== undefined || choosesItself) ips.set(host, ip)
  }
  return ips
}

function* planTunnel(
  site: Pick<Site, 'intent' | 'application' | 'hosts' | 'members' | 'witnesses' | 'named'>,
  ips: Addresses,
  subnet: string,
): Findings {
  // Only hosts with a private cluster address can join, because a public address can't be both the
  // tunnel's endpoint and an address routed through it.
  const joined = site.hosts.filter(host => isPrivate(ips.get(host) ?? ''))
  const own = new Map(joined.map(host => [host, peerOf(site, host, ips.get(host) ?? '', subnet)]))
  for (const { label: host, muster, system } of joined) {
    const packages = [
      'wireguard-tools',
      'iproute2',
      ...(system.has.includes('wireguard') ? [] : ['wireguard-go']),
    ]
    if (muster?.network.tunnelKey === undefined) yield { kind: 'tunnel-key', host, packages }
  }
  const ofBalancers = peersKnownTo(site.hosts.filter(isRunningBalancer))
  const isKept = keptPeersOf(site)
  const added: Peer[] = []
  for (const [host, self] of own) {
    const before = host.muster?.network.tunnel
    // For the hosts that this deploy doesn't reach, use the load balancers' records. An ordinary host's
    // records of those hosts only go into that host's own peer list.
    const input = tunnelOf(self, [
      ...own.values(),
      ...[...ofBalancers, ...(before?.peers ?? [])].filter(isKept),
    ])
    added.push(...input.peers.filter(({ ip }) => !before?.peers.some(peer => peer.ip === ip)))
    if (!isDeepStrictEqual(input, before))
      yield { kind: 'tunnel', host: host.label, peers: labelsOf(input.peers), input }
    const absent = input.peers.filter(peer => ![...own.values()].includes(peer))
    if (!host.muster?.agent && absent.length > 0)
      yield { code: 'tunnel-incomplete', host: host.label, peers: labelsOf(absent) }
  }
  for (const [host, self] of own) {
    const holder = holderOf(site, host, self, [...own.values()])
    const [member] = membersOf([host])
    if (holder !== undefined) yield { code: 'address-taken', host: host.label, holder: holder.label }
    else if (member && !self.isInside && added.includes(self) && isUnrecorded(site, member))
      yield { code: 'address-changed', host: host.label, ip: self.ip }
  }
}

/**
 * Removes obsolete peers from the hosts' tunnels once the load balancers no longer list any host inside
 * the tunnel. An interrupted deploy may have updated only the load balancers. Without this rule, a
 * removed host would keep its tunnel to the remaining hosts.
 */
function* planLeftoverPeers(
  site: Pick<Site, 'intent' | 'application' | 'hosts' | 'members' | 'witnesses' | 'named'>,
  ips: Addresses,
): Findings {
  const isKept = keptPeersOf(site)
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
function peerOf(
  site: Pick<Site, 'hosts' | 'members' | 'named'>,
  { label, muster, publicIps }: HostFacts,
  ip: string,
  subnet: string,
): Peer {
  const { publicKey = label, port = 0 } = muster?.network.tunnelKey ?? {}
  const recorded = recordedPeersOf(site).find(peer => peer.ip === ip && peer.publicKey === publicKey)
  return {
    label: recorded?.label ?? label,
    ip,
    isInside: subnetOf(ip) === subnet,
    publicKey,
    publicIps: [...publicIps],
    port,
  }
}

/** Finds another peer that already has this host's tunnel address or public key. */
function holderOf(
  site: Pick<Site, 'application' | 'hosts' | 'members' | 'witnesses' | 'named'>,
  host: HostFacts,
  self: Peer,
  reached: readonly Peer[],
): Peer | undefined {
  const clashes = (peer: Peer) =>
    peer !== self && (peer.ip === self.ip || peer.publicKey === self.publicKey)
  const recorded = recordedPeersOf(site).filter(clashes)
  const isRecorded = recorded.some(
    ({ ip, publicKey }) => ip === self.ip && publicKey === self.publicKey,
  )
  // This host is the recorded owner, so the other host is refused here or by `checkAddress`.
  if (isRecorded) return undefined
  return reached.find(clashes) ?? recorded.find(peer => !isFormerOf(site, host, peer))
}

/**
 * Returns true if a recorded peer is an earlier entry for this host. Another application may use a
 * different label for the host, so the public address can match too. Because any host can claim a
 * public address, that only counts if the peer is neither alive nor in `muster.yaml`.
 */
function isFormerOf(
  site: Pick<Site, 'application' | 'witnesses'>,
  host: HostFacts,
  peer: Peer,
): boolean {
  const isInFile = site.application.hosts.some(({ destination }) => labelOf(destination) === peer.label)
  const isVacant = !isInFile && !ipsWithStatus(site, 'alive').includes(peer.ip)
  return peer.label === host.label || (isVacant && ipsOf(host).includes(peer.publicIps[0] ?? ''))
}

/**
 * Returns a predicate for the peers that stay in the tunnel. A peer is removed once no application uses
 * it, unless it is still running. A running host needs the tunnel even to leave the cluster.
 */
function keptPeersOf(
  site: Pick<Site, 'intent' | 'application' | 'hosts' | 'members' | 'witnesses' | 'named'>,
): (peer: Peer) => boolean {
  const { witnesses, application, intent } = site
  const dropped = droppedIpsOf(site)
  const kept = [
    ...placedOf(site).map(({ ip }) => ip),
    ...ipsWithStatus(site, 'alive'),
    ...ipsWithStatus(site, 'failed').filter(ip => !dropped.includes(ip)),
    ...witnesses
      .flatMap(({ agent }) => agent.applications)
      .flatMap(({ name, hosts }) => (name === application.name ? [] : Object.values(hosts))),
  ]
  return ({ ip }) => intent.skipped.length > 0 || kept.includes(ip)
}
