/** Helpers for writing nftables rules. */

export const FAMILIES = [
  {
    ip: 'ip',
    type: 'ipv4_addr',
    neighbors: '10.0.0.0/8, 100.64.0.0/10, 172.16.0.0/12, 192.168.0.0/16',
  },
  { ip: 'ip6', type: 'ipv6_addr', neighbors: 'fc00::/7' },
] as const

export function formatPerIpFamily(lineOf: (family: (typeof FAMILIES)[number]) => string): string {
  return FAMILIES.map(lineOf).join('\n    ')
}

/** Returns the addresses, or the set elements that begin with an address, of one family. */
export function filterFamily(ip: 'ip' | 'ip6', addresses: readonly string[]): string[] {
  return addresses.filter(address => address.includes(':') === (ip === 'ip6'))
}

/**
 * A template tag for an nftables rule that formats each array as a set. It returns an empty string if
 * any value is empty, because nftables doesn't allow empty sets.
 */
export function rule(
  parts: TemplateStringsArray,
  ...lists: readonly (string | readonly (string | number)[])[]
): string {
  if (lists.some(list => list.length === 0)) return ''
  return String.raw(
    parts,
    ...lists.map(list =>
      typeof list === 'string' ? list : `{ ${[...new Set(list.map(String))].sort().join(', ')} }`,
    ),
  )
}
