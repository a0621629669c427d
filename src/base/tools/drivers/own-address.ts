/** This host's addresses. Notices that this host has got another address, for example by DHCP. */
import { existsSync, readFileSync } from 'node:fs'
import { isIP } from 'node:net'
import { networkInterfaces } from 'node:os'
import { ipFromBytes } from '../address.ts'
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

const IPV6_TABLE = '/proc/net/if_inet6'
/** IFA_F_TEMPORARY, IFA_F_DADFAILED, IFA_F_DEPRECATED and IFA_F_TENTATIVE. */
const UNSTABLE = 0x01 | 0x08 | 0x20 | 0x40

/**
 * Returns this host's global IPv6 addresses that are fit for DNS: no temporary or deprecated one, and none on `lo`.
 * @param table the text of `/proc/net/if_inet6`
 */
export function stableIpv6s(
  table = existsSync(IPV6_TABLE) ? readFileSync(IPV6_TABLE, 'utf8') : '',
): string[] {
  return table.split('\n').flatMap(row => {
    const [hex = '', , , , flags = '', name = ''] = row.split(/ +/)
    const isFit = /^[23]/.test(hex) && (Number.parseInt(flags, 16) & UNSTABLE) === 0
    return isFit && !/^(lo$|docker|br-)/.test(name) ? (ipFromBytes(Buffer.from(hex, 'hex')) ?? []) : []
  })
}

/** Returns the IP addresses of all network interfaces. In a container, this includes overlay networks. */
export function interfaceIps(): string[] {
  return Object.values(networkInterfaces()).flatMap((all = []) => all.map(({ address }) => address))
}
