/**
 * A host's word about itself changes no other host. The laptop gives it an address once, and the balancers record
 * that. With an address of its choice, a host would get the requests and queries for whoever has it (docs/decisions/0071).
 */
import { labelOf } from '../../application/index.ts'
import { isTunnelRange, type Peer } from '../protocol/tunnel.ts'
import { isRunningBalancer } from './balancers.ts'
import type { HostFacts, Member } from './facts.ts'
import { releasedIpsOf, type Site, willBalance } from './site.ts'
import type { Findings } from './steps.ts'

export function* checkAddresses(
  site: Pick<Site, 'application' | 'hosts' | 'members' | 'witnesses' | 'named'>,
): Findings {
  const balancers = site.members.filter(isRunningBalancer)
  const seen = balancers
    .flatMap(({ agent }) => agent.members)
    .filter(({ status }) => status === 'alive')
  for (const member of site.members) {
    const { ip, node } = member.agent
    // A host without a record is new, or the file has another name for it.
    const isSeen = balancers.length === 0 || seen.some(other => other.ip === ip && other.name === node)
    if (!isSeen && isUnrecorded(site, member)) yield { code: 'address-changed', host: member.label, ip }
    else yield* checkAddress(site, member, ip)
  }
}

/** The operator confirms a new address by `cluster.bind`. */
export function* checkAddress(
  site: Pick<Site, 'application' | 'hosts' | 'members' | 'witnesses' | 'named'>,
  { label: host, bind }: HostFacts,
  ip: string,
): Findings {
  const labels = site.application.hosts.map(({ destination }) => labelOf(destination))
  const recorded = recordedIpsOf(site, host)
  if (bind === ip || labels.length === 1 || recorded.includes(ip)) return
  const has = (label: string) =>
    recordedIpsOf(site, label).includes(ip) ||
    site.members.some(other => other.label === label && other.agent.ip === ip)
  const holder = labels.find(label => label !== host && has(label))
  if (recorded[0] !== undefined)
    yield {
      code: 'address-changed',
      host,
      ip,
      recorded: recorded[0],
      isHearsay: !site.witnesses.every(isRunningBalancer),
    }
  else if (holder !== undefined) yield { code: 'address-taken', host, holder }
}

/** True if only the host itself says where it is. `checkAddress` has nothing to compare then. */
export function isUnrecorded(
  site: Pick<Site, 'application' | 'hosts' | 'members' | 'witnesses' | 'named'>,
  { agent, bind, label }: Member,
): boolean {
  const others = site.witnesses.filter(host => host.label !== label)
  const released = others
    .flatMap(host => host.agent.applications)
    .flatMap(({ hosts }) => Object.values(hosts))
  const known = [bind, ...released, ...recordedPeersOf(site, label).map(({ ip }) => ip)]
  return !agent.isBalancer && !known.includes(agent.ip) && recordedIpsOf(site, label).length === 0
}

/**
 * Returns the hosts of the tunnel, as the balancers have them. Without a balancer, only ranges that Muster would choose count.
 * @param about the host in question. A plain host does not vouch for itself
 */
export function recordedPeersOf(
  site: Pick<Site, 'hosts' | 'members' | 'named'>,
  about?: string,
): Peer[] {
  const { hosts, members } = site
  const balancers = hosts.filter(isRunningBalancer)
  if (balancers.length > 0) return peersKnownTo(balancers)
  const next = hosts.filter(host => willBalance(site, host))
  const all = peersKnownTo([...next, ...members.filter(({ label }) => label !== about)])
  return all.filter(({ ip, isInside }) => !isInside || isTunnelRange(ip, routesOf(next)))
}

export function peersKnownTo(hosts: readonly HostFacts[]): Peer[] {
  return hosts
    .flatMap(({ muster }) => muster?.network.tunnel ?? [])
    .flatMap(({ self, peers }) => [self, ...peers])
}

export function routesOf(hosts: readonly HostFacts[]): string[] {
  return hosts.flatMap(({ muster }) => muster?.network.routes ?? [])
}

function recordedIpsOf(
  site: Pick<Site, 'application' | 'hosts' | 'members' | 'witnesses' | 'named'>,
  label: string,
): string[] {
  const peers = recordedPeersOf(site, label).filter(peer => peer.label === label)
  return [...releasedIpsOf(site, label), ...peers.map(({ ip }) => ip)]
}
