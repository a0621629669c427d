import { networkInterfaces } from 'node:os'

/**
 * Returns the IP addresses of all network interfaces. In a container, this includes overlay networks.
 */
export function ownIps(): string[] {
  return Object.values(networkInterfaces()).flatMap((all = []) => all.map(({ address }) => address))
}
