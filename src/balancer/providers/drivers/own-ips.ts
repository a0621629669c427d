import { networkInterfaces } from 'node:os'

/** Returns the addresses of all interfaces. In a container, those on overlay networks are among them. */
export function ownIps(): string[] {
  return Object.values(networkInterfaces()).flatMap((all = []) => all.map(({ address }) => address))
}
