import { createServer } from 'node:net'

/** Every host of a sandbox uses the same ports, each on its own loopback address. */
export interface Ports {
  readonly site: number
  readonly https: number
  readonly stats: number
  readonly gossip: number
  readonly web: number
  readonly rpc: number
}

export const PORTS: Ports = { site: 8080, https: 8443, stats: 1936, gossip: 7946, web: 3000, rpc: 7373 }

const TRIES_MAX = 200

/**
 * Finds free ports, starting with the defaults. The gossip, web and RPC ports must be free on all
 * `ips`, so that all hosts can use the same ports.
 * @param say Called with a message for each default port that is already in use.
 */
export async function findFreePorts(
  ips: readonly string[],
  say: (sentence: string) => void,
): Promise<Ports> {
  const first = ips.slice(0, 1)
  const site = await findFreePort('site', PORTS.site, first, [], say)
  const stats = await findFreePort('statistics', PORTS.stats, first, [site], say)
  const web = await findFreePort('servers', PORTS.web, ips, [site, stats], say)
  const gossip = await findFreePort('gossip', PORTS.gossip, ips, [site, stats, web], say)
  const rpc = await findFreePort('RPC', PORTS.rpc, ips, [site, stats, web, gossip], say)
  const https = await findFreePort('HTTPS', PORTS.https, first, [site, stats, web, gossip, rpc], say)
  return { site, https, stats, web, gossip, rpc }
}

/**
 * Returns the first port, starting at `wanted`, that is free on all `ips` and isn't in `used`.
 * @throws If no such port is found within `TRIES_MAX` ports.
 */
export async function findFreePort(
  purpose: string,
  wanted: number,
  ips: readonly string[],
  used: readonly number[],
  say: (sentence: string) => void,
): Promise<number> {
  for (let port = wanted; port < wanted + TRIES_MAX; port++) {
    if (used.includes(port)) continue
    const free = await Promise.all(ips.map(ip => canListen(ip, port)))
    if (!free.every(Boolean)) continue
    if (port !== wanted) say(`port ${wanted} for ${purpose} is in use; using ${port}`)
    return port
  }
  throw new Error(`no free port for ${purpose} from ${wanted} to ${wanted + TRIES_MAX - 1}`)
}

/** Returns true if this process can currently listen on the port. */
export function canListen(ip: string, port: number): Promise<boolean> {
  return new Promise(resolve => {
    const server = createServer()
    server.once('error', () => resolve(false))
    server.listen(port, ip, () => server.close(() => resolve(true)))
  })
}
