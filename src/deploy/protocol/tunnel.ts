/** The addresses and the peers of the WireGuard tunnel between the hosts (docs/decisions/0067). Pure. */
import * as z from 'zod'
import { networkTest } from '../../base/tools/index.ts'

/** The name of the interface. */
export const TUNNEL = 'muster'

const PEERS_MAX = 254
/** Few clouds, VPNs and container engines choose these. The third byte is counted up. */
const RANGES = ['10.213', '172.30', '192.168']
const PREFIXES = RANGES.flatMap(range =>
  Array.from({ length: 40 }, (_, step) => `${range}.${213 + step}`),
)

/** One host of the tunnel. Its fields get into the files of other hosts, so they are checked. */
export const Peer = z.object({
  /** Its name in the application's file that has added it. */
  label: z.string().max(300),
  /** Its address in the cluster. */
  ip: z.ipv4(),
  /** True if that is an address of the tunnel. Otherwise it is one of a private network. */
  isInside: z.boolean(),
  publicKey: z.string().regex(/^[\w+/]{43}=$/),
  /** The addresses and the UDP port at which other hosts reach it. */
  publicIps: z.array(z.union([z.ipv4(), z.ipv6()])).max(2),
  port: z.int().min(1).max(65_535),
})
export type Peer = z.output<typeof Peer>

export const Tunnel = z.object({ self: Peer, peers: z.array(Peer).max(PEERS_MAX) })
export type Tunnel = z.output<typeof Tunnel>

/**
 * Returns a free address in the tunnel, if there is one.
 * @param routes the networks that the hosts use. A new tunnel avoids them
 */
export function freeTunnelIp(
  peers: readonly Pick<Peer, 'ip' | 'isInside'>[],
  routes: readonly string[],
): string | undefined {
  const base =
    peers.find(({ isInside }) => isInside)?.ip ??
    PREFIXES.map(prefix => `${prefix}.1`).find(ip => isTunnelRange(ip, routes))
  return Array.from({ length: PEERS_MAX }, (_, index) => base?.replace(/\d+$/, `${index + 1}`)).find(
    candidate => peers.every(peer => peer.ip !== candidate),
  )
}

/** True if a new tunnel could have this address. */
export function isTunnelRange(ip: string, routes: readonly string[]): boolean {
  const prefix = ip.replace(/\.\d+$/, '')
  return (
    PREFIXES.includes(prefix) &&
    !networkTest(routes)(ip) &&
    !routes.some(route => route.startsWith(`${prefix}.`))
  )
}

export function subnetOf(ip: string): string {
  return ip.replace(/\d+$/, '0/24')
}

/**
 * Returns one host's tunnel. Hosts of one private network need none between them.
 * @param all the hosts that may be peers. Of several with one address or key, the first counts
 */
export function tunnelOf(self: Peer, all: readonly Peer[]): Tunnel {
  const peers: Peer[] = []
  for (const peer of all) {
    const isKnown = [self, ...peers].some(
      ({ ip, publicKey }) => ip === peer.ip || publicKey === peer.publicKey,
    )
    if (!isKnown && (self.isInside || peer.isInside)) peers.push(peer)
  }
  return { self, peers: peers.sort((a, b) => (a.ip < b.ip ? -1 : 1)) }
}

/** Returns the address at which a host reaches a peer. Undefined if they have no IP version in common. */
export function endpointOf(peer: Peer, self: Peer): string | undefined {
  return peer.publicIps.find(ip => self.publicIps.some(own => own.includes(':') === ip.includes(':')))
}
