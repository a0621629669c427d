/** Reads and changes this host's network configuration, using `ip`, `ss` and `nft`. */
import { createSocket } from 'node:dgram'
import { readFileSync, writeFileSync } from 'node:fs'
import { networkInterfaces } from 'node:os'
import { type Clock, probePort, runProgram, sleep } from '../../../base/tools/index.ts'
import {
  toHostCidr,
  deleteForwardingTableText,
  toNftTableName,
  forwardingTableText,
} from '../config-text.ts'
import { type HostAddress, isIpv6, type VipInterface } from '../place.ts'
import type { Probes } from '../partition.ts'

const NET_ADMIN = 1n << 12n
const NET_RAW = 1n << 13n
/**
 * The acceptable values of two sysctls. These values stop the kernel from using an address on `lo` in
 * ARP replies and ARP requests.
 */
const ARP_SETTINGS = { arp_ignore: ['1', '2'], arp_announce: ['2'] } as const
/**
 * The pauses between checks for an ARP reply. The kernel repeats an unanswered ARP request after one
 * second.
 */
const NEIGHBOR_WAITS_MS = [100, 400, 700]
const DISCARD_PORT = 9

export function hasNetworkCapabilities(): boolean {
  const bits = /^CapEff:\s*(\w+)/m.exec(readFileSync('/proc/self/status', 'utf8'))?.[1] ?? '0'
  return (BigInt(`0x${bits}`) & (NET_ADMIN | NET_RAW)) === (NET_ADMIN | NET_RAW)
}

/**
 * Lists the IP addresses of all interfaces that are up and have a link.
 * @throws if the process has run out of file descriptors
 */
export function listHostAddresses(): HostAddress[] {
  return Object.entries(networkInterfaces()).flatMap(([label, addresses = []]) =>
    addresses.map(({ address, cidr }) => ({
      interface: label.replace(/:.*/, ''), // turns an alias such as `eth0:1` into `eth0`
      ip: address,
      prefixLength: Number(cidr?.split('/')[1] ?? (isIpv6(address) ? 128 : 32)),
    })),
  )
}

/**
 * Returns the kernel's index of an interface, or undefined if the interface does not exist. The index
 * changes when the interface is deleted and created again.
 */
export async function readInterfaceIndex(name: string): Promise<number | undefined> {
  const line = await runProgram('ip', '-oneline', 'link', 'show', 'dev', name).catch(() => '')
  return Number.parseInt(line, 10) || undefined
}

/**
 * Sets the sysctls in `ARP_SETTINGS`, which make it safe to assign an IPv4 virtual IP to `lo`.
 * @returns false if the sysctls cannot be set, as in most containers
 */
export function ensureArpSettings(): boolean {
  try {
    for (const [name, values] of Object.entries(ARP_SETTINGS)) {
      const path = `/proc/sys/net/ipv4/conf/all/${name}`
      if (!values.some(value => value === readFileSync(path, 'utf8').trim()))
        writeFileSync(path, values[0])
    }
    return true
  } catch {
    return false
  }
}

/**
 * Assigns an IP address to an interface, in such a way that the kernel doesn't choose it as the source
 * of new connections. Assigning the virtual IP to `lo` lets this host keep serving its open connections
 * while another load balancer is active.
 */
export async function addAddress(ip: string, interfaceName: string): Promise<void> {
  const scope = interfaceName === 'lo' ? ['scope', 'host'] : []
  const options = isIpv6(ip) ? ['nodad', 'preferred_lft', '0'] : scope
  await runProgram('ip', 'address', 'replace', toHostCidr(ip), 'dev', interfaceName, ...options)
}

/** The timeout of a port probe. It allows for one lost SYN packet, which is retransmitted after 1 s. */
const PROBE_MS = 1_500

export const PROBES: Probes = {
  isHaproxyResponding: async address => (await probePort(address, true, PROBE_MS)) === 'answers',
  isOpen: async (address, isHttp) => (await probePort(address, isHttp, PROBE_MS)) !== 'closed',
}

/** Removes an IP address from an interface. Does nothing if the interface doesn't have that address. */
export async function removeAddress(ip: string, interfaceName: string): Promise<void> {
  await runProgram('ip', 'address', 'flush', 'dev', interfaceName, 'to', toHostCidr(ip))
}

/**
 * Finds out whether another machine is using an IP address. It sends a datagram to the address, which
 * makes the kernel resolve it with ARP or IPv6 neighbor discovery.
 * @returns the MAC address of that machine, or undefined if no machine responded
 */
export async function findOwnerMac(
  ip: string,
  place: VipInterface,
  clock: Clock,
): Promise<string | undefined> {
  const entry = ['to', ip, 'dev', place.interface]
  await runProgram('ip', 'neighbour', 'flush', ...entry)
  const socket = createSocket(isIpv6(ip) ? 'udp6' : 'udp4').on('error', () => undefined)
  try {
    socket.send('', DISCARD_PORT, ip, () => undefined)
    for (const waitMs of NEIGHBOR_WAITS_MS) {
      await sleep(clock, waitMs)
      const mac = /lladdr (\S+)/.exec(await runProgram('ip', 'neighbour', 'show', ...entry))?.[1]
      if (mac !== undefined) return mac
    }
    return undefined
  } finally {
    socket.close()
  }
}

/**
 * Lists the clients that are connected to an IP address, as `ip:port`. Connections that have finished
 * (TIME-WAIT, FIN-WAIT-2) are omitted.
 */
export async function listClients(ip: string): Promise<string[]> {
  const all = await listSockets(ip, 'connected')
  const open = all.filter(({ state }) => state !== 'TIME-WAIT' && state !== 'FIN-WAIT-2')
  // Skip clients on this host. They connect through `lo`, so they don't depend on the active load
  // balancer.
  return open.map(({ client }) => client).filter(client => !client.startsWith(`${ip}:`))
}

/**
 * Lists the ports on which a socket listens on this specific IP address, rather than on the wildcard
 * address. Such a socket would receive the packets that must be forwarded to the previously active load
 * balancer.
 */
export async function listBoundPorts(ip: string): Promise<number[]> {
  return (await listSockets(ip, 'listening')).map(({ port }) => port)
}

/**
 * Destroys the TIME_WAIT sockets of an IP address. A client may have reused its port for a new
 * connection to another load balancer, and the old socket would intercept the packets of that
 * connection.
 * @returns false if the kernel cannot destroy sockets
 */
export async function destroyTimeWaitSockets(ip: string): Promise<boolean> {
  const list = async () =>
    (await listSockets(ip, 'connected')).filter(({ state }) => state === 'TIME-WAIT')
  const before = new Set((await list()).map(({ client }) => client))
  if (before.size === 0) return true
  await destroySockets(ip, 'time-wait')
  const countLeft = async () => (await list()).filter(({ client }) => before.has(client)).length
  const left = await countLeft()
  if (left === 0) return true
  await destroySockets(ip, 'time-wait') // retry, because `ss` can miss sockets while others open and close
  return left < before.size || (await countLeft()) === 0
}

/**
 * Resets all remaining connections to an IP address. Without a reset, a client that only reads would
 * wait forever.
 */
export function resetConnections(ip: string): Promise<void> {
  return destroySockets(ip, 'connected')
}

/**
 * Removes a virtual IP and its nftables table from this host. Failures are ignored, because `ip`, `ss`
 * or `nft` may not be installed.
 */
export async function releaseAddress(ip: string): Promise<void> {
  await resetConnections(ip)
  // Remove the virtual IP first, and then its forwarding table. If this host had the virtual IP without
  // the table, it would reset the connections that belong to the previously active load balancer.
  await succeeds(runProgram('ip', 'address', 'flush', 'to', toHostCidr(ip)))
  await succeeds(setForwardingTable(ip, undefined))
}

/**
 * Atomically replaces the nftables forwarding table of a virtual IP.
 * @param via where the table forwards packets to. If it is undefined, the table is deleted
 */
export async function setForwardingTable(ip: string, via: VipInterface | undefined): Promise<void> {
  await runProgram(
    'nft',
    via === undefined ? deleteForwardingTableText(ip) : forwardingTableText(ip, via),
  )
}

export function hasForwardingTable(ip: string): Promise<boolean> {
  return succeeds(runProgram('nft', `list chain ${toNftTableName(ip)} first`))
}

/**
 * Returns true if the kernel would accept the nftables forwarding table of a virtual IP. The table is
 * not loaded.
 */
export function canLoadForwardingTable(ip: string, via: VipInterface): Promise<boolean> {
  return succeeds(runProgram('nft', '--check', forwardingTableText(ip, via)))
}

async function destroySockets(ip: string, state: string): Promise<void> {
  await succeeds(runProgram('ss', '-HKtn', 'state', state, 'src', `[${ip}]`))
}

/**
 * Lists the TCP sockets of an IP address, using `ss`. Client addresses are converted to HAProxy's
 * format. For example, a socket on `::` reports `[::ffff:10.0.0.9]:80`, which becomes `10.0.0.9:80`.
 */
async function listSockets(ip: string, states: 'connected' | 'listening') {
  const filter = states === 'listening' ? ['-l'] : ['state', states]
  const lines = (await runProgram('ss', '-Htn', ...filter, 'src', `[${ip}]`)).split('\n')
  return lines.flatMap(line => {
    const [state = '', , , local = '', peer] = line.trim().split(/\s+/)
    return peer === undefined
      ? []
      : { state, port: Number(local.split(':').at(-1)), client: normalizeClientAddress(peer) }
  })
}

/**
 * Removes the brackets, the zone and the `::ffff:` prefix from a client's `ip:port`, so that addresses
 * from `ss` and HAProxy can be compared.
 */
export function normalizeClientAddress(text: string): string {
  return text.replaceAll(/[[\]]|%[^:]*/g, '').replace(/^::ffff:(?=\d+\.)/, '')
}

function succeeds(running: Promise<unknown>): Promise<boolean> {
  return running.then(
    () => true,
    () => false,
  )
}
