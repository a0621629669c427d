import { networkInterfaces } from 'node:os'
import { isIP } from 'node:net'
import { type DockerClient, ListedNetwork } from '../../../base/docker/index.ts'
import {
  type Address,
  isLoopback,
  type ListeningSocket,
  readListeningSockets,
  readUdpSockets,
  runProgram,
} from '../../../base/tools/index.ts'
import { getApplicationPrefix } from '../../../cluster/tags/tags.ts'
import type { HostPort, ServiceSpec } from '../../supervisor/index.ts'
import {
  type AnnouncedPorts,
  type FoundSocket,
  listFoundPorts,
  listLocalUdpPorts,
  listServicePorts,
  type PortAccess,
  toAnnouncedPorts,
} from '../access.ts'
import { parseBlockedAddresses, parseBlockedCount, type Tenant, toBlockedName } from '../isolation.ts'
import { FAMILIES } from '../syntax.ts'
import { CONTAINER_BRIDGE } from '../table.ts'

export interface ApplicationUsers {
  readonly name: string
  readonly user: string
  readonly builder: string
  /** False while the application runs a release from before Muster isolated applications. */
  readonly isIsolated: boolean
  /** The addresses of its services, according to its releases. */
  readonly addresses: readonly Address[]
}

export interface TenantFacts {
  readonly applications: readonly ApplicationUsers[]
  readonly specs: readonly ServiceSpec[]
  /** Maps the names of this host's users to their uids. */
  readonly uids: ReadonlyMap<string, number>
  readonly musterPorts: readonly HostPort[]
  readonly clusterIp: string
  readonly feedsTraefik: boolean
}

const DOCKER_TIMEOUT_MS = 10_000
const ADDRESSES_MAX = 8
/** How often the refused addresses are listed again although there are no new ones, so that they expire. */
const RELIST_MS = 60_000

/** Observes what this host's applications listen on, and which of their connections were refused. */
export class Tenants {
  /** The name of the Docker network of each bridge. */
  networks: Readonly<Record<string, string>> = {}
  readonly #blocked = new Map<string, { readonly version: string; readonly addresses: string[] }>()
  #sockets: FoundSocket[] | undefined
  #udpSockets: ListeningSocket[] = []

  /** The listening sockets. They are only read again after `forgetSockets`. */
  get sockets(): readonly FoundSocket[] {
    if (this.#sockets !== undefined) return this.#sockets
    this.#udpSockets = readUdpSockets(this.#udpSockets)
    return (this.#sockets = [
      ...readListeningSockets('/proc/net').map(each => ({ ...each, protocol: 'tcp' }) as const),
      ...this.#udpSockets.map(each => ({ ...each, protocol: 'udp' }) as const),
    ])
  }

  /** The addresses to which each application was refused a connection in the last hour. */
  get blocked(): [application: string, addresses: string[]][] {
    return [...this.#blocked].map(([name, { addresses }]) => [name, addresses])
  }

  forgetSockets(): void {
    this.#sockets = undefined
  }

  /** Asks Docker only about a new bridge. If that fails, the next call asks again. */
  async identifyBridges(docker: DockerClient, interfaces: readonly string[]): Promise<void> {
    const bridges = interfaces.filter(name => /^br-[0-9a-f]{12}$/.test(name))
    if (bridges.every(name => Object.hasOwn(this.networks, name))) return
    const signal = AbortSignal.timeout(DOCKER_TIMEOUT_MS)
    const all = await docker
      .requestJson('GET', '/networks', ListedNetwork.array(), { signal })
      .catch(() => undefined)
    if (all === undefined) return
    // A bridge exists a moment before Docker lists its network.
    const named = all.map(({ Id, Name }) => [`br-${Id.slice(0, 12)}`, Name] as const)
    this.networks = Object.fromEntries(named.filter(([bridge]) => bridges.includes(bridge)))
  }

  /** @param listing the output of `nft list ruleset` */
  async observe(
    names: readonly string[],
    table: string,
    listing: string,
    nowMs: number,
  ): Promise<void> {
    for (const name of names) {
      const count = parseBlockedCount(listing, table, name)
      const version = `${count} ${Math.floor(nowMs / RELIST_MS)}`
      if (count === 0) this.#blocked.delete(name)
      if (count === 0 || this.#blocked.get(name)?.version === version) continue
      const list = FAMILIES.map(({ ip }) => `list set ${table} ${toBlockedName(name)}_${ip}`)
      const sets = await Promise.all(list.map(command => runProgram('nft', command).catch(() => '')))
      this.#blocked.set(name, { version, addresses: parseBlockedAddresses(sets.join('')) })
    }
  }

  list({ applications, specs, uids }: TenantFacts): Tenant[] {
    return applications.map(({ name, user, builder, isIsolated }) => {
      const uidsOf = (...users: string[]) => users.flatMap(each => uids.get(each) ?? [])
      const containers = specs.filter(({ application, image }) => application === name && image)
      const bridges = Object.keys(this.networks).filter(
        bridge => getApplicationPrefix(this.networks[bridge] ?? '') === name,
      )
      return {
        name,
        uids: uidsOf(user, builder),
        isolatedUids: isIsolated ? uidsOf(user, builder) : uidsOf(builder),
        bridges: containers.some(({ networks }) => !networks?.length)
          ? [...bridges, 'docker0']
          : bridges,
        isolatedBridges: isIsolated ? bridges : [],
        hasMetadata: containers.some(({ cloud_metadata }) => cloud_metadata),
      }
    })
  }

  /** Returns this host's ports, both for its own rules and for the other hosts. */
  listPorts(facts: TenantFacts): { local: PortAccess[]; announced: AnnouncedPorts } {
    const { specs, feedsTraefik, clusterIp } = facts
    const known = [
      ...facts.musterPorts.map(port => ({ ...port, callers: [] })),
      ...listServicePorts(specs, feedsTraefik),
    ]
    const owners = new Map(this.list(facts).flatMap(({ name, uids }) => uids.map(uid => [uid, name])))
    const { sockets } = this
    const found = listFoundPorts(sockets, owners, known, clusterIp)
    // The record already has the ports of the pools, which change with every restart.
    const isInPool = ({ port, callers }: PortAccess) =>
      callers.length === 1 &&
      specs.some(
        spec => spec.port === port && spec.hasAutoPort && spec.pool && spec.application === callers[0],
      )
    return {
      local: [...known, ...listLocalUdpPorts(found, sockets, owners)],
      announced: toAnnouncedPorts(
        [...known.filter(each => !isInPool(each)), ...found],
        listOtherAddresses(clusterIp),
      ),
    }
  }
}

/** Lists this host's further addresses, such as a virtual IP, that another host's cluster address can reach. */
function listOtherAddresses(clusterIp: string): string[] {
  return Object.entries(networkInterfaces())
    .flatMap(([name, all = []]) => (CONTAINER_BRIDGE.test(name) ? [] : all))
    .flatMap(({ address, scopeid }) => (scopeid || isLoopback(address) ? [] : address))
    .filter(address => address !== clusterIp && isIP(address) === isIP(clusterIp))
    .slice(0, ADDRESSES_MAX)
}
