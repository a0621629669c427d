import { networkInterfaces } from 'node:os'

/**
 * Returns a function that tells whether the network interface with this address is down, or has no
 * cable. Such an interface disappears from the system's list. If no interface ever had the address, as
 * behind NAT, the function returns false.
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
