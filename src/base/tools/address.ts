import { BlockList, isIP, isIPv6 } from 'node:net'

/**
 * The addresses of cloud providers' metadata services, which give a machine's credentials to any
 * process that asks from that machine.
 */
export const METADATA_ADDRESSES: readonly string[] = [
  '169.254.169.254', // most clouds
  '169.254.170.2', // AWS ECS
  '169.254.170.23', // AWS EKS
  'fd00:ec2::254', // AWS
  'fd00:ec2::23', // AWS EKS
  'fd20:ce::254', // Google
  '168.63.129.16', // Azure
  '100.100.100.200', // Alibaba
  '192.0.0.192', // Oracle
  'fd00:c1::a9fe:a9fe', // Oracle
  'fd00:a9fe:a9fe::1', // Akamai
  '169.254.42.42', // Scaleway
  'fd00:42::42', // Scaleway
]

/** An IP address and a port. IPv6 addresses are written without brackets. */
export interface Address {
  readonly ip: string
  readonly port: number
}

/** Formats an address as `10.0.0.1:7946` or `[fe80::1]:7946`. */
export function formatAddress(address: Address): string {
  const { ip, port } = address
  // Check for a colon first, because `isIPv6` is slow.
  return ip.includes(':') && isIPv6(ip) ? `[${ip}]:${port}` : `${ip}:${port}`
}

export function isLoopback(ip: string): boolean {
  return /^127\.|^::1$/.test(ip)
}

export function isWildcard(ip: string): boolean {
  return ip === '0.0.0.0' || ip === '::'
}

/**
 * Returns true if `ip` is the address of a cloud provider's metadata service, however the address is
 * written.
 */
export function isMetadataAddress(ip: string): boolean {
  return METADATA_ADDRESSES.includes(ip.includes(':') ? (canonicalIp(ip) ?? ip) : ip)
}

/** True for the private addresses of RFC 1918, RFC 6598 and RFC 4193. */
export function isPrivate(ip: string): boolean {
  return /^(f[cd]\w\w:|10\.|192\.168\.|172\.(1[6-9]|2\d|3[01])\.|100\.(6[4-9]|[7-9]\d|1[01]\d|12[0-7])\.)/.test(
    ip,
  )
}

/**
 * Returns a function that tests whether an IP address belongs to any of the given networks. An
 * IPv4-mapped address is treated as IPv4.
 * @param networks valid IP addresses or CIDR networks, such as `10.0.0.0/8`. If it is null or
 *   undefined, every address matches
 */
export function createNetworkMatcher(
  networks: readonly string[] | null | undefined,
): (ip: string) => boolean {
  if (networks === null || networks === undefined) return () => true
  // Cache the matcher and its results, because many pools (50, for example) may allow the same hosts,
  // and every pass checks them again. Node's check takes 8 µs, whereas a cache lookup takes 0.02 µs.
  return getOrCompute(NETWORK_MATCHERS, networks.join(), () => {
    const isInside = createBlockListMatcher(networks)
    const results = new Map<string, boolean>()
    return (ip: string) => getOrCompute(results, ip, () => isInside(ip))
  })
}

const NETWORK_MATCHERS = new Map<string, (ip: string) => boolean>()
const CACHE_ENTRIES_MAX = 256

function getOrCompute<Value>(cache: Map<string, Value>, key: string, compute: () => Value): Value {
  if (cache.size >= CACHE_ENTRIES_MAX && !cache.has(key)) cache.clear()
  if (!cache.has(key)) cache.set(key, compute())
  return cache.get(key) as Value
}

function createBlockListMatcher(networks: readonly string[]): (ip: string) => boolean {
  const familyOf = (ip: string) => (ip.includes(':') ? 'ipv6' : 'ipv4')
  const list = new BlockList()
  for (const [ip = '', bits] of networks.map(network => network.split('/')))
    if (bits === undefined) list.addAddress(ip, familyOf(ip))
    else list.addSubnet(ip, Number(bits), familyOf(ip))
  return ip => list.check(ip, familyOf(ip))
}

/**
 * Parses `host`, `host:port`, `[v6]` or `[v6]:port`. An IPv6 address without brackets cannot have a
 * port.
 * @returns undefined if the string has none of these forms, or if the port is not between 0 and 65535
 */
export function parseHostPort(
  text: string,
  defaultPort: number,
): { host: string; port: number } | undefined {
  if (isIPv6(text)) return { host: text, port: defaultPort }
  const match = /^(?:\[([\w:.%]+)\]|([^:[\]\s/]+))(?::(\d{1,5}))?$/.exec(text)
  if (match === null) return undefined
  const port = match[3] === undefined ? defaultPort : Number(match[3])
  return port > 65535 ? undefined : { host: (match[1] ?? match[2]) as string, port }
}

/**
 * Formats an IP address of 4 or 16 bytes. An IPv4-mapped IPv6 address becomes IPv4.
 * @returns undefined for any other number of bytes
 */
export function ipFromBytes(bytes: Uint8Array): string | undefined {
  if (bytes.length === 4) return bytes.join('.')
  if (bytes.length !== 16) return undefined
  if (isIpv4Mapped(bytes)) return bytes.subarray(12).join('.')
  const groups = Buffer.from(bytes).toString('hex').match(/.{4}/g) ?? []
  return toShortIpv6(groups.join(':'))
}

/** Returns 4 bytes for IPv4, 16 for IPv6, and undefined if `ip` is not an IP address. */
export function ipToBytes(ip: string): Uint8Array | undefined {
  const family = isIP(ip)
  if (family === 4) return Uint8Array.from(ip.split('.'), Number)
  if (family === 0) return undefined
  const withoutZone = ip.replace(/%.*$/, '')
  const [before = [], after = []] = toShortIpv6(withoutZone)
    .split('::')
    .map(part => part.split(':').filter(group => group !== ''))
  const zeros = Array<string>(8 - before.length - after.length).fill('0') // the groups that `::` replaces
  const groups = [...before, ...zeros, ...after].map(group => group.padStart(4, '0'))
  return new Uint8Array(Buffer.from(groups.join(''), 'hex'))
}

/**
 * Returns an IP address in its canonical, shortest form. Returns undefined if the string is not an IP
 * address, or if it has a zone.
 */
export function canonicalIp(text: string): string | undefined {
  const bytes = text.includes('%') ? undefined : ipToBytes(text)
  return bytes && ipFromBytes(bytes)
}

/** Removes the `::ffff:` prefix that a socket listening on `::` adds to the address of an IPv4 peer. */
export function stripIpv4MappedPrefix(ip: string): string {
  return ip.replace(/^::ffff:(?=\d+\.)/, '')
}

function isIpv4Mapped(bytes: Uint8Array): boolean {
  return bytes[10] === 0xff && bytes[11] === 0xff && bytes.subarray(0, 10).every(byte => byte === 0)
}

/**
 * Returns the short form of an IPv6 address (RFC 5952), except that an embedded IPv4 address is written
 * in hexadecimal: `::ffff:102:304` rather than `::ffff:1.2.3.4`.
 */
function toShortIpv6(ip: string): string {
  return new URL(`http://[${ip}]`).hostname.slice(1, -1)
}
