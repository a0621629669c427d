/** Notices that this host has got another address, for example by DHCP. */
import { isIP } from 'node:net'
import { networkInterfaces } from 'node:os'
import { type Clock, sleep } from '../clock.ts'
import type { Scope } from '../scope.ts'

const WATCH_INTERVAL_MS = 2_000
const LINK_LOCAL = /^(fe80:|169\.254\.)/i

/** Returns for example `10.0.0.5 (eth0), 172.17.0.1 (docker0)`. */
export function ownAddressesText(): string {
  const texts = Object.entries(networkInterfaces()).flatMap(([name, addresses = []]) =>
    addresses
      .filter(({ address, internal }) => !internal && !LINK_LOCAL.test(address))
      .map(({ address }) => `${address} (${name})`),
  )
  return texts.join(', ') || 'none'
}

/**
 * Watches the network interface that has `ip`, to notice when another address replaces `ip`. An
 * interface that has no address or no link is not reported as changed.
 * @param onLook is called after each check, with the addresses that have replaced `ip`. Usually the list
 * is empty
 */
export function watchAddress(
  ip: string,
  onLook: (present: readonly string[]) => void,
  clock: Clock,
  scope: Scope,
): void {
  const name = Object.keys(networkInterfaces()).find(key => ipsOf(key).includes(ip))
  if (name === undefined) return // for example an address of NAT in `advertise`
  scope.run(async signal => {
    for (;;) {
      await sleep(clock, WATCH_INTERVAL_MS, signal).catch(() => undefined)
      if (signal.aborted) return
      const ips = ipsOf(name).filter(own => isIP(own) === isIP(ip))
      onLook(ips.includes(ip) ? [] : ips.filter(own => !LINK_LOCAL.test(own)))
    }
  })
}

function ipsOf(name: string): string[] {
  try {
    return networkInterfaces()[name]?.map(({ address }) => address) ?? []
  } catch {
    return [] // no file descriptor is free
  }
}
