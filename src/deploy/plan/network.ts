/** Gives each new host its address in the cluster: one of a private network that it shares, or else one of a tunnel (docs/decisions/0067). */
import { isDeepStrictEqual } from 'node:util'
import { labelOf } from '../../application/index.ts'
import { isPrivate } from '../../base/tools/index.ts'
import { freeTunnelIp, type Peer, subnetOf, tunnelOf } from '../protocol/tunnel.ts'
import { checkAddress, isUnrecorded, peersKnownTo, recordedPeersOf, routesOf } from './addresses.ts'
import { isRunningBalancer } from './balancers.ts'
import { type HostFacts, ipsOf, isPublic, labelsOf, membersOf } from './facts.ts'
import { droppedIpsOf, ipsWithStatus, newHostsOf, placedOf, releasedIpsOf, type Site } from './site.ts'
import type { Findings } from './steps.ts'

/** Stands for the tunnel, in which a host has no address yet. */
const INSIDE = 'tunnel'

/** Maps each host to its address. Undefined: the host chooses it. */
type Addresses = Map<HostFacts, string | undefined>

/** Sets the tunnel up where it is needed, and gives each host its peers. */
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

/** Two clouds can give out the same private addresses. So only a connection shows that two hosts share a network. */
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

/** A reinstalled host cannot be dialed before it has Muster. But its addresses show whether it has moved. */
function expectedIpOf(
  site: Pick<Site, 'application' | 'witnesses'>,
  host: HostFacts,
): string | undefined {
  const [recorded] = releasedIpsOf(site, host.label)
  return recorded && (ipsOf(host).includes(recorded) ? recorded : ipsOf(host).find(isPrivate))
}

/** Returns the addresses that need no choice. A reinstalled host gets its former one, because the releases have that. */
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
  // A public address cannot be both ends of the tunnel.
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
    // What a plain host says of the hosts that this deploy does not reach counts only for itself.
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
 * The load balancers no longer know any host inside the tunnel, but an interrupted deploy may have updated only them.
 * Without this rule, a removed host would keep its tunnel to the remaining hosts.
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

/** Only the key and the endpoint are the host's own word. Until it has a key, its label stands for that. */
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

/** Returns another host that has the address or the key of this one. */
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
  if (isRecorded) return undefined // the other one is refused, or `checkAddress` finds it
  return reached.find(clashes) ?? recorded.find(peer => !isFormerOf(site, host, peer))
}

/** Another application's file can have another name for a host. But any host can claim a public address. */
function isFormerOf(
  site: Pick<Site, 'application' | 'witnesses'>,
  host: HostFacts,
  peer: Peer,
): boolean {
  const isInFile = site.application.hosts.some(({ destination }) => labelOf(destination) === peer.label)
  const isVacant = !isInFile && !ipsWithStatus(site, 'alive').includes(peer.ip)
  return peer.label === host.label || (isVacant && ipsOf(host).includes(peer.publicIps[0] ?? ''))
}

/** A host loses its place when no application has it. One that still runs needs it, also to leave the cluster. */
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
