/**
 * The addresses and peers of the WireGuard tunnel between the hosts (docs/decisions/0067). This file
 * does no I/O.
 */
import * as z from 'zod'
import { createNetworkMatcher } from '../../base/tools/index.ts'

/** The name of the tunnel's network interface. */
export const TUNNEL_INTERFACE = 'muster'

const PEERS_MAX = 254
/**
 * The private ranges for a new tunnel, chosen because few clouds, VPNs or container runtimes use them.
 * Within each range, the third octet counts up from 213.
 */
const RANGES = ['10.213', '172.30', '192.168']
const PREFIXES = RANGES.flatMap(range =>
  Array.from({ length: 40 }, (_, step) => `${range}.${213 + step}`),
)

/**
 * A host in the tunnel. Its fields are validated because they are written to configuration files on
 * other hosts.
 */
export const Peer = z.object({
  /** The host's label in the `muster.yaml` of the application that added it. */
  label: z.string().max(300),
  /** The host's IP address in the cluster. */
  ip: z.ipv4(),
  /** True if `ip` is in the tunnel's subnet, and false if it is on a private network. */
  isInside: z.boolean(),
  publicKey: z.string().regex(/^[\w+/]{43}=$/),
  /** The public addresses at which other hosts reach this host, on the UDP port `port`. */
  publicIps: z.array(z.union([z.ipv4(), z.ipv6()])).max(2),
  port: z.int().min(1).max(65_535),
})
export type Peer = z.output<typeof Peer>

export const Tunnel = z.object({ self: Peer, peers: z.array(Peer).max(PEERS_MAX) })
export type Tunnel = z.output<typeof Tunnel>

/**
 * Returns an unused IP address in the tunnel, or undefined if there is none.
 * @param routes the networks that the hosts already use, which a new tunnel must avoid
 */
export function findFreeTunnelIp(
  peers: readonly Pick<Peer, 'ip' | 'isInside'>[],
  routes: readonly string[],
): string | undefined {
  const base =
    peers.find(({ isInside }) => isInside)?.ip ??
    PREFIXES.map(prefix => `${prefix}.1`).find(ip => isInFreeTunnelRange(ip, routes))
  return Array.from({ length: PEERS_MAX }, (_, index) => base?.replace(/\d+$/, `${index + 1}`)).find(
    candidate => peers.every(peer => peer.ip !== candidate),
  )
}

/**
 * Returns true if an IP address is in a range that Muster could choose for a new tunnel, given the
 * networks that the hosts already use.
 */
export function isInFreeTunnelRange(ip: string, routes: readonly string[]): boolean {
  const prefix = ip.replace(/\.\d+$/, '')
  return (
    PREFIXES.includes(prefix) &&
    !createNetworkMatcher(routes)(ip) &&
    !routes.some(route => route.startsWith(`${prefix}.`))
  )
}

export function toSubnet(ip: string): string {
  return ip.replace(/\d+$/, '0/24')
}

/**
 * Builds one host's tunnel configuration. Two hosts on the same private network don't need each other
 * as peers.
 * @param all the candidate peers. If several have the same address or key, the first one is used.
 */
export function buildTunnel(self: Peer, all: readonly Peer[]): Tunnel {
  const peers: Peer[] = []
  for (const peer of all) {
    const isKnown = [self, ...peers].some(
      ({ ip, publicKey }) => ip === peer.ip || publicKey === peer.publicKey,
    )
    if (!isKnown && (self.isInside || peer.isInside)) peers.push(peer)
  }
  return { self, peers: peers.sort((a, b) => (a.ip < b.ip ? -1 : 1)) }
}

/**
 * Returns the public address at which `self` can reach `peer`, or undefined if they have no IP version
 * in common.
 */
export function choosePeerEndpoint(peer: Peer, self: Peer): string | undefined {
  return peer.publicIps.find(ip => self.publicIps.some(own => own.includes(':') === ip.includes(':')))
}
