/** Converts the entries of a registry into servers. This file does no I/O. */
import { isIP } from 'node:net'
import { canonicalIp, formatAddress, isMetadataAddress, quoteLine } from '../../base/tools/index.ts'
import { SERVER_NAME, type WantedServer } from '../pool/index.ts'
import type { Entry } from './registry.ts'

/** The maximum number of entries in a list. A pool cannot have more server slots than this. */
export const ENTRIES_MAX = 10_000
/**
 * Matches a host name. Its last label must not be a number, because the resolver would read `10.1` as
 * the address 10.0.0.1.
 */
export const HOST_NAME = /^(?=.{1,253}$)(?:\w[\w-]{0,62}\.)*(?!(?:\d+|0x[\da-f]*)\.?$)\w[\w-]{0,62}\.?$/
const WEIGHT_MAX = 256

interface EntryContext {
  readonly pool: string
  readonly port: number
  /** The name of the list in messages, such as `Consul's service web`. */
  readonly list: string
  readonly addressOf: (name: string) => {
    readonly ip: string | undefined
    readonly failure: string | undefined
  }
}

/** Returns the host names that must be looked up. */
export function listHostNames(entries: readonly Entry[]): string[] {
  const hosts = new Set(entries.map(({ host }) => host.toLowerCase()))
  return [...hosts].filter(host => isIP(host) === 0 && HOST_NAME.test(host))
}

/**
 * Converts each entry into a server, or into an error message in `refused`. If several entries have the
 * same address, the entry with the best state is used.
 */
export function toServers(entries: readonly Entry[], context: EntryContext) {
  const byAddress = new Map<string, WantedServer>()
  const refused: string[] = []
  for (const entry of entries) {
    const server = toServer(entry, context)
    if (typeof server === 'string') {
      refused.push(`${quoteLine(entry.name ?? entry.host) ?? 'an entry'} ${server}`)
      continue
    }
    // A restarted instance is listed twice until its old entry expires.
    const address = formatAddress(server)
    const other = byAddress.get(address)
    if (other === undefined || rankByState(server) > rankByState(other)) byAddress.set(address, server)
  }
  return { servers: withUniqueNames(withWeightsInRange([...byAddress.values()])), refused }
}

/**
 * Converts a registry entry into a server.
 * @returns the server, or a message that says why the entry is invalid
 */
function toServer(entry: Entry, context: EntryContext): WantedServer | string {
  const { pool, list } = context
  const { port = context.port, weight = 1, state } = entry
  const host = entry.host.toLowerCase()
  const isName = isIP(host) === 0
  if (isName && !HOST_NAME.test(host)) return `has ${quoteLine(host) ?? 'nothing'} as its address`
  if (!Number.isInteger(port) || port < 1 || port > 65535) return `has an invalid port (${port})`
  if (!Number.isSafeInteger(weight) || weight < 0) return `has an invalid weight (${weight})`
  const resolved = resolveHost(host, context)
  if (typeof resolved === 'string') return resolved
  const { ip } = resolved
  const shortHost = isName && SERVER_NAME.test(`${host}:${port}`) ? host : ip
  const isDraining = state === 'draining' || weight === 0
  const why =
    state === 'draining' ? (entry.why ?? 'says that it is stopping') : 'gives it a weight of 0'
  return {
    pool,
    name: sanitizeName(entry.name) || `${shortHost}:${port}`,
    host: shortHost,
    ip,
    port,
    weight: weight || 1,
    state: isDraining ? 'draining' : 'ready',
    ...(isDraining && { drain: { code: 'list-drains', list, why } }),
    ...(entry.isBackup === true && { isBackup: true }),
    liveness: state === 'lost' && !isDraining ? 'failed' : 'alive',
  }
}

/**
 * Resolves an entry's host to an IP address that a server may have.
 * @returns the address, or a message that says why there is no usable address
 */
function resolveHost(host: string, { addressOf }: EntryContext): { readonly ip: string } | string {
  const found = isIP(host) === 0 ? addressOf(host) : { ip: host, failure: undefined }
  if (found.ip === undefined)
    return `has no address for ${host} (${found.failure ?? 'no response yet'})`
  const ip = isIP(found.ip) === 4 ? found.ip : canonicalIp(found.ip)
  if (ip === '0.0.0.0' || ip === '::') return `has ${ip}, which is not the address of a specific host`
  if (ip === undefined || /^fe[89ab].:|^169\.254\./.test(ip)) return 'has a link-local address'
  if (isMetadataAddress(ip)) return `has ${ip}, the address of a cloud metadata service`
  return { ip }
}

function sanitizeName(name: string | undefined): string | undefined {
  // Keep the end of a long name, because the last characters are what tells replicas apart.
  return name
    ?.replaceAll(/[^\w.:-]/g, '_')
    .slice(-58)
    .replace(/^[^A-Za-z0-9]+/, '')
}

function rankByState({ state, liveness }: WantedServer): number {
  return state === 'draining' ? 0 : liveness === 'alive' ? 2 : 1
}

function withWeightsInRange(servers: WantedServer[]): WantedServer[] {
  const highest = servers.reduce((max, { weight }) => Math.max(max, weight), 0)
  if (highest <= WEIGHT_MAX) return servers
  const scaled = (weight: number) => Math.max(1, Math.round((weight * WEIGHT_MAX) / highest))
  return servers.map(server => ({ ...server, weight: scaled(server.weight) }))
}

/** Makes the names unique: servers that share a name are renamed to their `ip:port`. */
function withUniqueNames(servers: WantedServer[]): WantedServer[] {
  const addressName = ({ ip, port }: WantedServer) => `${ip}:${port}`
  const counts = new Map<string, number>()
  const count = (name: string) => counts.set(name, (counts.get(name) ?? 0) + 1)
  for (const server of servers) {
    count(server.name)
    if (server.name !== addressName(server)) count(addressName(server))
  }
  return servers.map(server =>
    counts.get(server.name) === 1 ? server : { ...server, name: addressName(server) },
  )
}
