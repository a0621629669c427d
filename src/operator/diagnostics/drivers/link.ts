import { existsSync } from 'node:fs'
import { networkInterfaces } from 'node:os'

/**
 * Returns a function that reports whether the network interface that has the address `ip` is down or
 * unplugged. This works because the system stops listing such an interface. The function returns false
 * if no interface ever had the address, for example behind NAT.
 */
export function createLinkDownCheck(ip: string): () => boolean {
  let name: string | undefined
  return () => {
    try {
      const interfaces = networkInterfaces()
      name =
        Object.keys(interfaces).find(key => interfaces[key]?.some(own => own.address === ip)) ?? name
      return name !== undefined && interfaces[name] === undefined
    } catch {
      return false // Listing the interfaces fails if there is no free file descriptor.
    }
  }
}

/** Returns true if `muster deploy` has set up WireGuard on this host. */
export function hasTunnel(): boolean {
  return existsSync('/etc/muster/tunnel.json')
}
