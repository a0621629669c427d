import { formatAddress, parseHostPort } from '../../base/tools/index.ts'

export interface NamedServer {
  readonly pool: string
  /** The member's name, or `member:port` if the member has several servers in the pool. */
  readonly name: string
  readonly ip: string
  readonly port: number
}

/** Builds a `NamedServer` from an `address` in the form `ip:port`. */
export function toNamedServer(pool: string, name: string, address: string): NamedServer {
  const { host: ip, port } = parseHostPort(address, 0) ?? { host: address, port: 0 }
  return { pool, name, ip, port }
}

/**
 * Returns true if the `name` in a drain record refers to the server. Agents of all versions must agree
 * on the result.
 */
export function matchesDrainRecordName(name: string, server: NamedServer): boolean {
  return listDrainRecordNames(server).includes(name)
}

/** Returns the names by which a drain record can refer to a server. */
export function listDrainRecordNames(server: NamedServer): string[] {
  return [...new Set([server.name, toMemberName(server), formatAddress(server)])]
}

/**
 * Returns true if a name that an operator typed, such as `10.0.0.2` or `web/web-2`, refers to the
 * server.
 */
export function matchesName(typed: string, server: NamedServer): boolean {
  const name = typed.startsWith(`${server.pool}/`) ? typed.slice(server.pool.length + 1) : typed
  return (
    matchesDrainRecordName(name, server) ||
    [`${toMemberName(server)}:${server.port}`, server.ip].includes(name)
  )
}

/**
 * Converts a name that an operator typed to the form that drain records and the event log use. The
 * result has two fields:
 * - `server`: the converted name. An unknown or ambiguous name is returned as it was typed.
 * - `pool`: the pool that the operator typed. It is omitted if all of the member's servers are in that
 *   pool.
 */
export function resolveServer(
  typed: string,
  servers: readonly NamedServer[],
): { readonly server: string; readonly pool?: string } {
  const [, pool, name = typed] = /^([\w-]{1,48})\/(.+)$/.exec(typed) ?? []
  const inPool = servers.filter(server => pool === undefined || server.pool === pool)
  const matches = inPool.filter(server => matchesName(name, server))
  const members = new Set(matches.map(toMemberName))
  const isOfMember = (server: NamedServer) => members.has(toMemberName(server))
  // Use the member's name if all of its servers match, and the server's address otherwise.
  const isWholeMember = members.size === 1 && inPool.filter(isOfMember).length === matches.length
  const candidates = isWholeMember ? members : new Set(matches.map(formatAddress))
  const [onlyCandidate] = candidates.size === 1 ? candidates : []
  const needsPool =
    matches.length === 0 || servers.some(server => isOfMember(server) && server.pool !== pool)
  return {
    server: matches.some(server => matchesDrainRecordName(name, server))
      ? name
      : (onlyCandidate ?? name),
    ...(pool !== undefined && needsPool ? { pool } : {}),
  }
}

/**
 * Returns the name of a server's member. For example, both `web-2` and `web-2:3001` belong to the
 * member `web-2`.
 */
export function toMemberName({ name, port }: Pick<NamedServer, 'name' | 'port'>): string {
  return name.endsWith(`:${port}`) ? name.slice(0, -`:${port}`.length) : name
}
