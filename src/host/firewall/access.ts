/**
 * Decides which applications may connect to each of a host's ports. Hosts announce this to each other,
 * because only the host on which a connection begins knows which application it comes from. This file
 * does no I/O.
 */
import { isIP } from 'node:net'
import { type Address, isWildcard } from '../../base/tools/index.ts'
import type { HostPort, ServiceSpec } from '../supervisor/index.ts'
import { isAnnouncedExternally, listNamedPorts, type OwnedPort } from './ports.ts'

export const EVERYONE = '*'

/**
 * The range of the ports that Muster chooses for services. On other hosts, these TCP ports are closed
 * unless they are announced as open, so that a new server is protected from its first moment.
 */
export const CHOSEN_PORTS = { first: 20_000, last: 32_767 }
/**
 * How many ports that `muster.yaml` doesn't name are announced for each application, and for all other
 * programs together. Without a limit, an application could fill its host's record.
 */
const FOUND_PORTS_MAX = 64

export interface PortAccess extends HostPort {
  /** The applications that may connect, or `EVERYONE`. It is empty for Muster's own ports. */
  readonly callers: readonly string[]
  /** The application whose settings name the port. No other application may accept connections on it. */
  readonly owner?: string
}

/** The entries of the `ports` section in a host's record. */
export type AnnouncedPorts = Readonly<Record<string, string>>

export interface HostAccess {
  readonly addresses: readonly string[]
  readonly ports: readonly PortAccess[]
  /** True if the host has applications, and therefore announces its ports. */
  readonly hasApplications: boolean
}

export interface FoundSocket extends OwnedPort {
  readonly ip: string
}

/** Lists the ports that the applications' settings name, or that Muster has chosen for them. */
export function listServicePorts(specs: readonly ServiceSpec[], feedsTraefik: boolean): PortAccess[] {
  return specs.flatMap(spec => {
    const { application, replicaOf, name, public_ports = [] } = spec
    if (application === undefined) return []
    // An instance that is being replaced has its old settings, so look for the service's first spec.
    const { shared_with = [] } = specs.find(each => each.name === (replicaOf ?? name)) ?? spec
    const open = [
      ...public_ports,
      ...(isAnnouncedExternally(spec, feedsTraefik) ? listNamedPorts({ port: spec.port }) : []),
    ]
    return [
      ...open.map(port => ({ ...port, callers: [EVERYONE], owner: application })),
      ...listNamedPorts(spec).map(port => ({
        ...port,
        callers: [application, ...shared_with],
        owner: application,
      })),
    ]
  })
}

/**
 * Lists the other ports at which this host's cluster address can be reached: the applications' ports, and
 * those of other programs that `CHOSEN_PORTS` would close.
 * @param owners maps the uid of each application's users to its name
 */
export function listFoundPorts(
  sockets: readonly FoundSocket[],
  owners: ReadonlyMap<number, string>,
  known: readonly HostPort[],
  clusterIp: string,
): PortAccess[] {
  const knownKeys = new Set(known.map(toKey))
  // The order in which the kernel chooses among the sockets of one port.
  const rank = ({ ip }: FoundSocket) => (ip === clusterIp ? 0 : isIP(ip) === isIP(clusterIp) ? 1 : 2)
  const reachable = sockets
    .filter(({ ip }) => ip === clusterIp || isWildcard(ip))
    .filter(each => !knownKeys.has(toKey(each)))
    // Higher UDP ports belong to clients, which must be able to receive responses.
    .filter(({ protocol, port }) => protocol === 'tcp' || port <= CHOSEN_PORTS.last)
    .toSorted((a, b) => a.port - b.port || rank(a) - rank(b))
  const isChosen = ({ port }: HostPort) => port >= CHOSEN_PORTS.first && port <= CHOSEN_PORTS.last
  const found = [...Map.groupBy(reachable, toKey).values()].flatMap(([socket]) => {
    const caller = socket && (owners.get(socket.uid) ?? (isChosen(socket) && EVERYONE))
    return caller ? { port: socket.port, protocol: socket.protocol, callers: [caller] } : []
  })
  const byCaller = Map.groupBy(found, ({ callers }) => callers[0])
  return [...byCaller.values()].flatMap(ports => ports.slice(0, FOUND_PORTS_MAX))
}

/**
 * Returns the UDP ports among `found` for this host's own rules, which apply to all its addresses. Users
 * can have the same port at different addresses. Such a port is left out if one of them isn't an
 * application, and is otherwise closed to all applications.
 */
export function listLocalUdpPorts(
  found: readonly PortAccess[],
  sockets: readonly FoundSocket[],
  owners: ReadonlyMap<number, string>,
): PortAccess[] {
  const byPort = Map.groupBy(sockets, toKey)
  return found.flatMap(each => {
    const users = new Set(byPort.get(toKey(each))?.map(({ uid }) => owners.get(uid)))
    if (each.protocol !== 'udp' || users.has(undefined)) return []
    return users.size > 1 ? { ...each, callers: [] } : each
  })
}

/** @param addresses the host's addresses besides its cluster address */
export function toAnnouncedPorts(
  ports: readonly PortAccess[],
  addresses: readonly string[],
): AnnouncedPorts {
  const entries = [...Map.groupBy(ports, toKey)].map(([key, same]) => [
    key,
    [...new Set(same.flatMap(({ callers }) => callers))].join(),
  ])
  return { ...Object.fromEntries(entries), addresses: addresses.join() }
}

/**
 * Returns what a host will announce about the applications' own services. A migration may connect to a
 * new database before the announcement has arrived.
 */
export function listExpectedPorts(
  ip: string,
  applications: readonly { readonly name: string; readonly addresses: readonly Address[] }[],
): AnnouncedPorts {
  const entries = applications.flatMap(({ name, addresses }) =>
    addresses
      .filter(each => each.ip === ip)
      .map(({ port }) => [toKey({ port, protocol: 'tcp' }), name]),
  )
  return Object.fromEntries(entries)
}

/** Ignores invalid entries, because they come from another host and end up in nftables rules. */
export function parseAnnouncedPorts(ip: string, entries: AnnouncedPorts): HostAccess {
  const ports = Object.entries(entries).flatMap(([key, callers]): PortAccess | [] => {
    const [, protocol, digits] = /^(tcp|udp)-(\d{1,5})$/.exec(key) ?? []
    const port = Number(digits)
    if (!(port < 2 ** 16)) return []
    return { port, protocol: protocol === 'tcp' ? 'tcp' : 'udp', callers: callers.split(',') }
  })
  const others = entries['addresses']?.split(',').filter(each => isIP(each) && !each.includes('%'))
  return { addresses: [ip, ...(others ?? [])], ports, hasApplications: others !== undefined }
}

export function toKey({ protocol, port }: HostPort): string {
  return `${protocol}-${port}`
}
