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

/** The latest response from an address in the join list. */
export interface PeerResponse {
  /**
   * The IP addresses that responded. There can be several, because a host name can resolve to more than
   * one.
   */
  readonly addresses: readonly Address[]
  /** The names of the other members that were alive when the response arrived. */
  readonly aliveMembers: readonly string[]
}

/**
 * Returns true if a peer from the join list is in the cluster, without using the network. The peer is
 * normally looked up among the members by its IP address. That doesn't work if it is listed by host
 * name, or by an address that no member announces (as with NAT or a load balancer). In those cases,
 * `response` is used to identify the member.
 * @param address the peer's entry in the join list, as `[name/]host[:port]`
 * @param response the peer's latest response to a join request, or undefined if it hasn't responded yet
 */
export function isPeerJoined(
  address: string,
  response: PeerResponse | undefined,
  cluster: ClusterView,
): boolean {
  const ipAddress = parseIpAddress(address, cluster.self.port)
  const members =
    ipAddress === undefined ? [] : findMembersByAddress([ipAddress], [cluster.self, ...cluster.others])
  if (members.includes(cluster.self)) return true // the join list may contain this node itself
  // Even a peer that is already a known member must respond once, because `keepJoined` only calls
  // `onJoined` after a response.
  if (response === undefined) return false
  const peers = members.length > 0 ? members : findMembersByAddress(response.addresses, cluster.others)
  if (peers.length > 0) return areAddressesAlive(peers)
  // We can't tell which member responded, so require that every member that was alive at the time of
  // the response is still alive.
  const aliveNow = new Set(cluster.others.filter(member => member.isAlive).map(member => member.name))
  return aliveNow.size > 0 && response.aliveMembers.every(name => aliveNow.has(name))
}

/**
 * Builds the `ClusterView` from a list of members.
 * @param self this node's name and address. The address is only used if `members` doesn't contain this
 *   node yet.
 */
export function buildClusterView(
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
 * Returns true if every address in `members` has at least one member that is alive. An address can have
 * two members, because a renamed node is listed as alive under its new name and as failed under its old
 * name.
 */
function areAddressesAlive(members: readonly JoinMember[]): boolean {
  const alive = new Set(members.filter(member => member.isAlive).map(normalizeAddress))
  return members.every(member => alive.has(normalizeAddress(member)))
}

function findMembersByAddress(
  addresses: readonly Address[],
  members: readonly JoinMember[],
): JoinMember[] {
  const normalAddresses = new Set(addresses.map(normalizeAddress))
  return members.filter(member => normalAddresses.has(normalizeAddress(member)))
}

/**
 * Parses `[name/]host[:port]`.
 * @returns undefined if the host is not an IP address
 */
function parseIpAddress(address: string, defaultPort: number): Address | undefined {
  const parsed = parseHostPort(address.slice(address.indexOf('/') + 1), defaultPort)
  return parsed === undefined || isIP(parsed.host) === 0
    ? undefined
    : { ip: parsed.host, port: parsed.port }
}

function normalizeAddress({ ip, port }: Address): string {
  return formatAddress({ ip: normalizeIp(ip), port })
}

/**
 * Returns the same string for every spelling of an IPv6 address. IPv4 addresses are returned unchanged.
 */
function normalizeIp(ip: string): string {
  const bytes = isIP(ip) === 6 ? ipToBytes(ip) : undefined
  return (bytes && ipFromBytes(bytes)) ?? ip
}
