/** Reads and changes this host's network, with `ip`, `ss` and `nft`. */
import { createSocket } from 'node:dgram'
import { readFileSync, writeFileSync } from 'node:fs'
import { networkInterfaces } from 'node:os'
import { type Clock, probePort, runProgram, sleep } from '../../../base/tools/index.ts'
import { hostPrefixOf, noTableText, tableOf, tableText } from '../files.ts'
import { type HostAddress, isIpv6, type VipPlace } from '../place.ts'
import type { Probes } from '../split.ts'

const NET_ADMIN = 1n << 12n
const NET_RAW = 1n << 13n
/**
 * The allowed values of two sysctls. With them, the kernel does not use an address on `lo` in ARP
 * replies or ARP requests.
 */
const ARP_SETTINGS = { arp_ignore: ['1', '2'], arp_announce: ['2'] } as const
/**
 * The pauses between checks for an ARP reply. The kernel repeats an unanswered request after a second.
 */
const NEIGHBOUR_WAITS_MS = [100, 400, 700]
const DISCARD_PORT = 9

export function hasNetworkRights(): boolean {
  const bits = /^CapEff:\s*(\w+)/m.exec(readFileSync('/proc/self/status', 'utf8'))?.[1] ?? '0'
  return (BigInt(`0x${bits}`) & (NET_ADMIN | NET_RAW)) === (NET_ADMIN | NET_RAW)
}

/** Lists the addresses of the interfaces that are up and have a cable. @throws if no file descriptor is free */
export function hostAddresses(): HostAddress[] {
  return Object.entries(networkInterfaces()).flatMap(([label, addresses = []]) =>
    addresses.map(({ address, cidr }) => ({
      interface: label.replace(/:.*/, ''), // `eth0:1` is a label of `eth0`
      ip: address,
      prefixLength: Number(cidr?.split('/')[1] ?? (isIpv6(address) ? 128 : 32)),
    })),
  )
}

/**
 * Returns the kernel's index of an interface, or undefined if the interface does not exist. The index
 * changes when the interface is deleted and created again.
 */
export async function indexOf(name: string): Promise<number | undefined> {
  const line = await runProgram('ip', '-oneline', 'link', 'show', 'dev', name).catch(() => '')
  return Number.parseInt(line, 10) || undefined
}

/**
 * Sets the sysctls of `ARP_SETTINGS`, which make it safe to have a shared IPv4 address on `lo`.
 * @returns false if they cannot be set, as in most containers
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
 * Adds the address to an interface. On `lo`, it lets this host serve its open connections while another balancer
 * holds the address. The kernel does not pick it as the source of a new connection.
 */
export async function addAddress(ip: string, to: string): Promise<void> {
  const scope = to === 'lo' ? ['scope', 'host'] : []
  const options = isIpv6(ip) ? ['nodad', 'preferred_lft', '0'] : scope
  await runProgram('ip', 'address', 'replace', hostPrefixOf(ip), 'dev', to, ...options)
}

/** A lost SYN is sent again after 1 s. */
const PROBE_MS = 1_500

export const PROBES: Probes = {
  answersVisitors: async address => (await probePort(address, true, PROBE_MS)) === 'answers',
  isOpen: async (address, isHttp) => (await probePort(address, isHttp, PROBE_MS)) !== 'closed',
}

/** Does nothing if the interface lacks the address. */
export async function removeAddress(ip: string, from: string): Promise<void> {
  await runProgram('ip', 'address', 'flush', 'dev', from, 'to', hostPrefixOf(ip))
}

/**
 * Asks by ARP, or by neighbour discovery, whether a machine has the address. A datagram makes the kernel ask.
 * @returns that machine's hardware address
 */
export async function findOwner(
  ip: string,
  place: VipPlace,
  clock: Clock,
): Promise<string | undefined> {
  const entry = ['to', ip, 'dev', place.interface]
  await runProgram('ip', 'neighbour', 'flush', ...entry)
  const socket = createSocket(isIpv6(ip) ? 'udp6' : 'udp4').on('error', () => undefined)
  try {
    socket.send('', DISCARD_PORT, ip, () => undefined)
    for (const waitMs of NEIGHBOUR_WAITS_MS) {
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
 * Lists the clients that are connected to an address, as `ip:port`. Leaves out the connections that have
 * finished (TIME-WAIT, FIN-WAIT-2).
 */
export async function listClients(ip: string): Promise<string[]> {
  const all = await listSockets(ip, 'connected')
  const open = all.filter(({ state }) => state !== 'TIME-WAIT' && state !== 'FIN-WAIT-2')
  // This host's own clients use `lo`, so they do not depend on the active balancer.
  return open.map(({ client }) => client).filter(client => !client.startsWith(`${ip}:`))
}

/**
 * Returns the ports on which a socket is bound to this very address, not to the wildcard address. Such a
 * socket would receive the packets that must be forwarded to the former active balancer.
 */
export async function boundPorts(ip: string): Promise<number[]> {
  return (await listSockets(ip, 'listening')).map(({ port }) => port)
}

/**
 * Deletes the address's sockets in TIME_WAIT. A client may have reused its port for a new connection to
 * another balancer. The old socket would catch the packets of that connection.
 * @returns false if the kernel cannot delete sockets
 */
export async function forgetEndedConnections(ip: string): Promise<boolean> {
  const list = async () =>
    (await listSockets(ip, 'connected')).filter(({ state }) => state === 'TIME-WAIT')
  const before = new Set((await list()).map(({ client }) => client))
  if (before.size === 0) return true
  await destroySockets(ip, 'time-wait')
  const countLeft = async () => (await list()).filter(({ client }) => before.has(client)).length
  const left = await countLeft()
  if (left === 0) return true
  await destroySockets(ip, 'time-wait') // `ss` misses sockets while others come and go
  return left < before.size || (await countLeft()) === 0
}

/**
 * Resets all remaining connections to the address. Otherwise a client that only reads would wait for
 * ever.
 */
export function resetConnections(ip: string): Promise<void> {
  return destroySockets(ip, 'connected')
}

/**
 * Removes an address and its nft table from this host. Failures are ignored, because `ip`, `ss` or `nft`
 * may not be installed.
 */
export async function releaseAddress(ip: string): Promise<void> {
  await resetConnections(ip)
  // The address goes first. With it and without the table, this host would reset the connections of the former active balancer.
  await succeeds(runProgram('ip', 'address', 'flush', 'to', hostPrefixOf(ip)))
  await succeeds(setTable(ip, undefined))
}

/**
 * Replaces the address's nft table atomically.
 * @param via where the table forwards packets to. Undefined deletes the table
 */
export async function setTable(ip: string, via: VipPlace | undefined): Promise<void> {
  await runProgram('nft', via === undefined ? noTableText(ip) : tableText(ip, via))
}

export function hasTable(ip: string): Promise<boolean> {
  return succeeds(runProgram('nft', `list chain ${tableOf(ip)} first`))
}

/** Checks whether the kernel would accept the address's nft table. Changes nothing. */
export function canLoadTable(ip: string, via: VipPlace): Promise<boolean> {
  return succeeds(runProgram('nft', '--check', tableText(ip, via)))
}

async function destroySockets(ip: string, state: string): Promise<void> {
  await succeeds(runProgram('ss', '-HKtn', 'state', state, 'src', `[${ip}]`))
}

/**
 * Lists the TCP sockets of an address with `ss`. Clients are returned in HAProxy's form:
 * `[::ffff:10.0.0.9]:80`, from a socket on `::`, becomes `10.0.0.9:80`.
 */
async function listSockets(ip: string, states: 'connected' | 'listening') {
  const filter = states === 'listening' ? ['-l'] : ['state', states]
  const lines = (await runProgram('ss', '-Htn', ...filter, 'src', `[${ip}]`)).split('\n')
  return lines.flatMap(line => {
    const [state = '', , , local = '', peer] = line.trim().split(/\s+/)
    return peer === undefined
      ? []
      : { state, port: Number(local.split(':').at(-1)), client: plainClient(peer) }
  })
}

export function plainClient(text: string): string {
  return text.replaceAll(/[[\]]|%[^:]*/g, '').replace(/^::ffff:(?=\d+\.)/, '')
}

function succeeds(running: Promise<unknown>): Promise<boolean> {
  return running.then(
    () => true,
    () => false,
  )
}
