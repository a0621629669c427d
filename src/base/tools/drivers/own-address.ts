/** Lists this host's IP addresses, and detects when its address changes, for example through DHCP. */
import { existsSync, readFileSync } from 'node:fs'
import { isIP } from 'node:net'
import { networkInterfaces } from 'node:os'
import { ipFromBytes } from '../address.ts'
import { type Clock, sleep } from '../clock.ts'
import type { Scope } from '../scope.ts'

const WATCH_INTERVAL_MS = 2_000
const LINK_LOCAL = /^(fe80:|169\.254\.)/i

/** Formats this host's IP addresses for a message, such as `10.0.0.5 (eth0), 172.17.0.1 (docker0)`. */
export function formatLocalAddresses(): string {
  const texts = Object.entries(networkInterfaces()).flatMap(([name, addresses = []]) =>
    addresses
      .filter(({ address, internal }) => !internal && !LINK_LOCAL.test(address))
      .map(({ address }) => `${address} (${name})`),
  )
  return texts.join(', ') || 'none'
}

/**
 * Periodically checks whether the network interface that has `ip` now has a different address instead.
 * An interface that has no address or no link is not reported as changed.
 * @param onCheck called after each check with the addresses that have replaced `ip`. The list is empty
 *   if nothing has changed
 */
export function watchAddress(
  ip: string,
  onCheck: (present: readonly string[]) => void,
  clock: Clock,
  scope: Scope,
): void {
  const name = Object.keys(networkInterfaces()).find(key => readInterfaceIps(key).includes(ip))
  if (name === undefined) return // `ip` isn't local, such as a NAT address in `advertise`
  scope.run(async signal => {
    for (;;) {
      await sleep(clock, WATCH_INTERVAL_MS, signal).catch(() => undefined)
      if (signal.aborted) return
      const ips = readInterfaceIps(name).filter(own => isIP(own) === isIP(ip))
      onCheck(ips.includes(ip) ? [] : ips.filter(own => !LINK_LOCAL.test(own)))
    }
  })
}

function readInterfaceIps(name: string): string[] {
  try {
    return networkInterfaces()[name]?.map(({ address }) => address) ?? []
  } catch {
    return [] // the process has run out of file descriptors
  }
}

const IPV6_TABLE = '/proc/net/if_inet6'
/** IFA_F_TEMPORARY, IFA_F_DADFAILED, IFA_F_DEPRECATED and IFA_F_TENTATIVE. */
const UNSTABLE = 0x01 | 0x08 | 0x20 | 0x40

/**
 * Returns this host's global IPv6 addresses that are suitable for DNS records. Temporary and deprecated
 * addresses are excluded, as are addresses on `lo` and on Docker's bridges.
 * @param table the contents of `/proc/net/if_inet6`
 */
export function listStableIpv6Addresses(
  table = existsSync(IPV6_TABLE) ? readFileSync(IPV6_TABLE, 'utf8') : '',
): string[] {
  return table.split('\n').flatMap(row => {
    const [hex = '', , , , flags = '', name = ''] = row.split(/ +/)
    const isFit = /^[23]/.test(hex) && (Number.parseInt(flags, 16) & UNSTABLE) === 0
    return isFit && !/^(lo$|docker|br-)/.test(name) ? (ipFromBytes(Buffer.from(hex, 'hex')) ?? []) : []
  })
}

/**
 * Returns the IP addresses of all network interfaces. In a container, this includes overlay networks.
 */
export function listAllInterfaceIps(): string[] {
  return Object.values(networkInterfaces()).flatMap((all = []) => all.map(({ address }) => address))
}
