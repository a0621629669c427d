/** Chooses the network interface and the VRRP router ID for each virtual IP. Does no I/O. */
import { ipToBytes } from '../../base/tools/index.ts'
import { ROUTER_ID_MAX } from './schema.ts'

/** An IP address that is assigned to this host. */
export interface HostAddress {
  readonly interface: string
  readonly ip: string
  readonly prefixLength: number
}

export interface VipInterface {
  readonly interface: string
  /**
   * This host's own IP address on the interface. Other load balancers send VRRP packets and forwarded
   * packets to this address.
   */
  readonly source: string
}

export function isIpv6(ip: string): boolean {
  return ip.includes(':')
}

/**
 * Chooses the network interface for a virtual IP, and this host's own IP address on that interface.
 * Returns undefined if no interface is suitable.
 * @param hostAddresses this host's addresses, excluding virtual IPs and addresses on `lo`
 * @param configuredInterface the `failover.interface` setting, or null to choose the interface by subnet
 * @param options.former the previous result. It is kept as long as it is valid, because a change
 *   reloads keepalived on all load balancers
 */
export function chooseInterface(
  ip: string,
  hostAddresses: readonly HostAddress[],
  configuredInterface: string | null,
  options: { readonly clusterIp: string; readonly former: VipInterface | undefined },
): VipInterface | undefined {
  const usable = hostAddresses.filter(
    address =>
      isIpv6(address.ip) === isIpv6(ip) &&
      (configuredInterface === null || address.interface === configuredInterface),
  )
  const inSameSubnet = usable.filter(address => isInSubnet(ip, address))
  const candidates = inSameSubnet.length > 0 || configuredInterface === null ? inSameSubnet : usable
  const found =
    candidates.find(address => address.ip === options.former?.source) ??
    candidates.find(address => address.ip === options.clusterIp) ??
    candidates.find(address => !address.ip.startsWith('fe80:')) ??
    candidates[0]
  return found && { interface: found.interface, source: found.ip }
}

/**
 * Assigns a `virtual_router_id` to each virtual IP. The result doesn't depend on the order of `ips`.
 * @param first the first ID to use, or null to derive each ID from the last byte of the virtual IP
 */
export function assignRouterIds(ips: readonly string[], first: number | null): Map<string, number> {
  const bytesOf = (ip: string) => Buffer.from(ipToBytes(ip) ?? [])
  const ids = new Map<string, number>()
  const taken = new Set<string>() // IPv4 and IPv6 have separate ID spaces
  for (const ip of [...ips].sort((a, b) => bytesOf(a).compare(bytesOf(b)))) {
    let id = first ?? (bytesOf(ip).at(-1) || ROUTER_ID_MAX)
    while (taken.has(`${isIpv6(ip)}${id}`)) id = (id % ROUTER_ID_MAX) + 1
    taken.add(`${isIpv6(ip)}${id}`)
    ids.set(ip, id)
  }
  return ids
}

function isInSubnet(ip: string, { ip: own, prefixLength }: HostAddress): boolean {
  const prefixOf = (text: string) => {
    const bytes = Buffer.from(ipToBytes(text) ?? [0])
    return BigInt(`0x${bytes.toString('hex')}`) >> BigInt(bytes.length * 8 - prefixLength)
  }
  return prefixOf(ip) === prefixOf(own)
}
