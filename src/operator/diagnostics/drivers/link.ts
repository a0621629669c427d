import { existsSync } from 'node:fs'
import { networkInterfaces } from 'node:os'

/**
 * Returns a function that tells whether the network interface of `ip` is down, or has no cable. It
 * detects that because the system no longer lists such an interface. The function returns false if no
 * interface ever had the address, for example behind NAT.
 */
export function watchLink(ip: string): () => boolean {
  let name: string | undefined
  return () => {
    try {
      const interfaces = networkInterfaces()
      name =
        Object.keys(interfaces).find(key => interfaces[key]?.some(own => own.address === ip)) ?? name
      return name !== undefined && interfaces[name] === undefined
    } catch {
      return false // no file descriptor is free
    }
  }
}

/** True if `muster deploy` has set WireGuard up on this host. */
export function hasTunnel(): boolean {
  return existsSync('/etc/muster/tunnel.json')
}
