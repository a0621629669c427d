import { isIP } from 'node:net'
import {
  type Address,
  formatAddress,
  ipFromBytes,
  ipToBytes,
  parseHostPort,
} from '../../base/tools/index.ts'
import type { SerfMember } from '../serf/index.ts'

export interface JoinMember extends Address {
  readonly name: string
  /** True until the member has failed or left. */
  readonly isAlive: boolean
}

/** The cluster as this node sees it. */
export interface ClusterView {
  readonly self: JoinMember
  readonly others: readonly JoinMember[]
}

/** The last response from an entry of the join list. A host name can have several addresses. */
export interface PeerResponse {
  /** The addresses that answered. */
  readonly addresses: readonly Address[]
  /** The names of the other members that were alive when the response arrived. */
  readonly aliveMembers: readonly string[]
}

/**
 * Checks whether a peer of the join list is in the cluster. Does not use the network. It looks for the
 * peer's IP address among the members. That fails for a host name, and for an address that no member
 * announces (NAT, load balancer). Then it uses `response` to find the member.
 * @param address `[name/]host[:port]`
 * @param response the peer's last response to a join
 */
export function isPeerJoined(
  address: string,
  response: PeerResponse | undefined,
  cluster: ClusterView,
): boolean {
  const ipAddress = parseIpAddress(address, cluster.self.port)
  const members =
    ipAddress === undefined ? [] : membersAt([ipAddress], [cluster.self, ...cluster.others])
  if (members.includes(cluster.self)) return true // the join list may contain this node itself
  // Even a known member must answer once: `keepJoined` calls `onJoined` only after a response.
  if (response === undefined) return false
  const peers = members.length > 0 ? members : membersAt(response.addresses, cluster.others)
  if (peers.length > 0) return areAddressesAlive(peers)
  // It is unknown which member answered. So all that were alive then must still be alive.
  const aliveNow = new Set(cluster.others.filter(member => member.isAlive).map(member => member.name))
  return aliveNow.size > 0 && response.aliveMembers.every(name => aliveNow.has(name))
}

/**
 * Builds the `ClusterView` from a list of members.
 * @param self this node. Its address is used as long as `members` does not contain this node
 */
export function clusterView(
  members: readonly SerfMember[],
  self: Address & { readonly name: string },
): ClusterView {
  const all = members.map(toJoinMember)
  return {
    self: all.find(member => member.name === self.name) ?? { ...self, isAlive: true },
    others: all.filter(member => member.name !== self.name),
  }
}

function toJoinMember({ name, ip, port, status }: SerfMember): JoinMember {
  return { name, ip, port, isAlive: status === 'alive' || status === 'leaving' }
}

/**
 * True if every address in `members` has at least one alive member. A renamed node appears twice with
 * the same address: alive under its new name, and failed under its old name.
 */
function areAddressesAlive(members: readonly JoinMember[]): boolean {
  const alive = new Set(members.filter(member => member.isAlive).map(normalAddress))
  return members.every(member => alive.has(normalAddress(member)))
}

function membersAt(addresses: readonly Address[], members: readonly JoinMember[]): JoinMember[] {
  const normalAddresses = new Set(addresses.map(normalAddress))
  return members.filter(member => normalAddresses.has(normalAddress(member)))
}

/** Parses `[name/]host[:port]`. @returns undefined if the host is not an IP address */
function parseIpAddress(address: string, defaultPort: number): Address | undefined {
  const parsed = parseHostPort(address.slice(address.indexOf('/') + 1), defaultPort)
  return parsed === undefined || isIP(parsed.host) === 0
    ? undefined
    : { ip: parsed.host, port: parsed.port }
}

function normalAddress({ ip, port }: Address): string {
  return formatAddress({ ip: normalIp(ip), port })
}

/** Returns the same text for all spellings of an IPv6 address. IPv4 addresses have only one. */
function normalIp(ip: string): string {
  const bytes = isIP(ip) === 6 ? ipToBytes(ip) : undefined
  return (bytes && ipFromBytes(bytes)) ?? ip
}
