import { lookup } from 'node:dns/promises'
import { isIP } from 'node:net'
import { networkInterfaces } from 'node:os'
import {
  type Address,
  ipFromBytes,
  ipToBytes,
  isPrivate,
  parseHostPort,
} from '../../../base/tools/index.ts'
import { StartError, TargetError } from './errors.ts'

/**
 * Returns the address that this node advertises to other members. That is `advertise` if it is set, and
 * `bind` otherwise. If `bind` is a wildcard, one of the host's private addresses is used instead.
 * @throws StartError if a private address is needed, but the host has none
 */
export function chooseAdvertisedAddress(
  bind: Address,
  advertise: Address | undefined,
  boundPort: number,
) {
  const isWildcard = bind.ip === '0.0.0.0' || bind.ip === '::'
  const ip = advertise?.ip ?? (isWildcard ? findPrivateAddress() : bind.ip)
  const port = advertise === undefined || advertise.port === 0 ? boundPort : advertise.port
  const bytes = ip === undefined ? undefined : ipToBytes(ip)
  // Reduce an address such as `::ffff:10.0.0.1` to 4 bytes, because peers would treat the 16-byte form
  // as a different address.
  const addr = bytes === undefined ? undefined : ipToBytes(ipFromBytes(bytes) ?? '')
  if (addr === undefined)
    throw new StartError('this host has no private IPv4 address to announce; set the advertise address')
  return { addr, port }
}

/**
 * Resolves a join target of the form `[name/]host[:port]` to its IP addresses.
 * @throws TargetError if the target is malformed, or its host name can't be resolved
 */
export async function resolveJoinTarget(
  target: string,
  defaultPort: number,
): Promise<{ node?: string; addresses: Address[] }> {
  const slash = target.indexOf('/') // -1 if there is no name
  if (slash === 0) throw new TargetError('the name before the slash is empty')
  const node = slash > 0 ? { node: target.slice(0, slash) } : {}
  const parsed = parseHostPort(target.slice(slash + 1), defaultPort)
  if (parsed === undefined)
    throw new TargetError(`'${target}' is not an address: use host, host:port or name/host:port`)
  const { host, port } = parsed
  if (isIP(host) !== 0) return { ...node, addresses: [{ ip: host, port }] }
  try {
    const results = await lookup(host, { all: true })
    return { ...node, addresses: results.map(({ address }) => ({ ip: address, port })) }
  } catch (cause) {
    throw new TargetError(`cannot resolve ${host}`, { cause })
  }
}

function findPrivateAddress(): string | undefined {
  const localAddresses = Object.values(networkInterfaces()).flatMap(addresses => addresses ?? [])
  const usable = localAddresses.filter(({ address, internal }) => !internal && isPrivate(address))
  // Prefer an address that isn't a /32, because a /32 address may be a virtual IP that moves between
  // hosts.
  return (usable.find(({ cidr }) => !cidr?.endsWith('/32')) ?? usable[0])?.address
}
