import type { WantedServer } from '../../pool/index.ts'
import { groupBy, type Log } from '../../../base/tools/index.ts'
import type { BalancerSettings } from '../../haproxy/index.ts'
import type { SerfMember } from '../../../gossip/serf/index.ts'
import {
  applicationOf,
  deployNumberIn,
  type Endpoint,
  isServerAddress,
  readEndpoints,
  serverName,
  mayHaveServers,
  poolsIn,
  usesPortOfPool,
  localReplicasIn,
  recordOf,
} from '../../../cluster/tags/index.ts'

const WITHDRAWN_PER_MEMBER_MAX = 64
/**
 * When the earlier members have this many servers, at one IP address or in all, a member's tags are not
 * read. A member can invent others, and each of them can announce hundreds of ports.
 */
const SERVERS_MAX = { atOneIp: 512, inAll: 20_000 }
/** Maximum number of invalid tags that are logged. */
const LOGGED_MAX = 1024

/**
 * The settings that give a pool and a port to plain Serf members with the tag `role=backend`.
 * `plain_pool` is their default pool, and `pools` has the default port of each pool.
 */
type SerfBackendDefaults = Pick<BalancerSettings, 'plain_pool' | 'pools'>

/**
 * Returns the loopback address of a service that runs on this host and listens only on loopback. Returns
 * undefined for all other services.
 */
export type LoopbackOf = (member: string, port: number) => string | undefined

/**
 * Turns Serf's members into servers for the balancer. Stores each member's servers, because the
 * balancer must also learn which servers are no longer announced.
 */
export class ServerView {
  #settings: SerfBackendDefaults
  readonly #ip: string
  readonly #log: Log
  readonly #loopbackOf: LoopbackOf | undefined
  /** Maps a member's name to its servers, by `keyOf`. Includes withdrawn servers. */
  readonly #serversByMember = new Map<string, Map<string, WantedServer>>()
  /** Contains the key `MEMBER POOL` for each host that has missed a deploy of that pool's service. */
  #outdated = new Set<string>()
  /** The members that counted as failed in the last call. */
  #failed = new Set<string>()
  readonly #logged = new Set<string>()
  #invalidTagCount = 0

  /** @param ip this node's address. If it is a loopback address, all members run on this machine */
  constructor(settings: SerfBackendDefaults, ip: string, log: Log, loopbackOf?: LoopbackOf) {
    this.#loopbackOf = loopbackOf
    this.#settings = settings
    this.#ip = ip
    this.#log = log
  }

  configure(settings: SerfBackendDefaults): void {
    this.#settings = settings
  }

  get invalidTagCount(): number {
    return this.#invalidTagCount
  }

  /**
   * Returns all servers that members announce or have withdrawn, with the state of their
   * members. The servers of a reaped member are returned once more, then forgotten.
   * @param completeDeployOf returns the number of a service's last complete deploy
   */
  serversOf(
    members: readonly SerfMember[],
    completeDeployOf: (service: string) => number,
  ): WantedServer[] {
    this.#findOutdated(members, completeDeployOf)
    const names = new Set(members.map(member => member.name))
    const reaped = [...this.#serversByMember].filter(([name]) => !names.has(name))
    const reapedServers = reaped.flatMap(([, servers]) =>
      [...servers.values()].map(server => ({ ...server, liveness: 'reaped' as const })),
    )
    for (const [name] of reaped) this.#serversByMember.delete(name)
    const servers: WantedServer[] = reapedServers
    const countsByIp = new Map<string, number>()
    for (const member of this.#withoutStaleReturns(members)) {
      const count = countsByIp.get(member.ip) ?? 0
      const hasRoom = count < SERVERS_MAX.atOneIp && servers.length < SERVERS_MAX.inAll
      if (!hasRoom && mayHaveServers(member))
        this.#reportInvalid(
          member,
          'the limit on the number of servers, in total or per IP address, has been reached',
        )
      const own = this.#serversOfMember(member, hasRoom ? this.#readTags(member) : [])
      // Its withdrawn servers are listed once. Otherwise each invented member would keep 64 of them.
      if (!hasRoom) this.#serversByMember.delete(member.name)
      countsByIp.set(member.ip, count + own.length)
      servers.push(...own)
    }
    return servers
  }

  /**
   * A failed member is back only with its whole record. After a reboot, another application can have the port
   * of an old entry.
   */
  #withoutStaleReturns(members: readonly SerfMember[]): SerfMember[] {
    const counted = members.map(member =>
      member.status === 'alive' && this.#failed.has(member.name) && recordOf(member).isStale
        ? { ...member, status: 'failed' as const }
        : member,
    )
    this.#failed = new Set(counted.flatMap(({ name, status }) => (status === 'failed' ? name : [])))
    return counted
  }

  /**
   * Finds the hosts that have missed a deploy. A host that comes back still has its old record. So the
   * balancer sees that its servers are outdated, even before the host itself notices.
   */
  #findOutdated(members: readonly SerfMember[], completeDeployOf: (service: string) => number): void {
    const all = members.flatMap(member =>
      [...localReplicasIn(member)].map(([service, local]) => ({
        service,
        local,
        key: `${member.name} ${local.pool}`,
      })),
    )
    // An agent that has just started has not told its version yet, so its host stays as it was.
    const outdated = all.filter(({ service, local, key }) =>
      local.took === 0
        ? this.#outdated.has(key)
        : local.isOutdated || local.took < completeDeployOf(service),
    )
    const ofApplications = members.flatMap(member =>
      poolsIn(member)
        .filter(
          pool => (deployNumberIn(member, applicationOf(pool)) ?? Infinity) < completeDeployOf(pool),
        )
        .map(pool => `${member.name} ${pool}`),
    )
    this.#outdated = new Set([...outdated.map(({ key }) => key), ...ofApplications])
  }

  #serversOfMember(member: SerfMember, servers: readonly WantedServer[]): WantedServer[] {
    const announced = new Map(servers.map(server => [keyOf(server), server]))
    const before = this.#serversByMember.get(member.name)
    const liveness = member.status === 'left' ? 'left' : 'withdrawn'
    const withdrawn = [...(before ?? [])]
      .filter(([key]) => !announced.has(key))
      .map(([key, server]) => [key, { ...server, liveness } as const] as const)
      .slice(-WITHDRAWN_PER_MEMBER_MAX)
    const all = new Map<string, WantedServer>([...withdrawn, ...announced])
    if (all.size > 0) this.#serversByMember.set(member.name, all)
    return [...all.values()]
  }

  #readTags(member: SerfMember): WantedServer[] {
    const { endpoints, refused } = readEndpoints(member, this.#settings.plain_pool)
    for (const reason of refused) this.#reportInvalid(member, reason)
    if (endpoints.length === 0) return []
    if (!isServerAddress(member.ip, this.#ip)) {
      this.#reportInvalid(member, `other hosts cannot reach the address ${member.ip}`)
      return []
    }
    const byPool = groupBy(endpoints, ({ pool }) => pool)
    return endpoints.map(endpoint => this.#toServer(member, endpoint, byPool.get(endpoint.pool) ?? []))
  }

  #toServer(member: SerfMember, endpoint: Endpoint, all: readonly Endpoint[]): WantedServer {
    const port = usesPortOfPool(member)
      ? (this.#settings.pools[endpoint.pool]?.port ?? endpoint.port)
      : endpoint.port
    return {
      pool: endpoint.pool,
      name: serverName(member, { ...endpoint, port }, all),
      host: member.name,
      ip: this.#loopbackOf?.(member.name, port) ?? member.ip,
      port,
      weight: endpoint.weight ?? 1,
      state: member.status === 'leaving' ? 'draining' : endpoint.state,
      liveness: livenessOf(member),
      ...(endpoint.isLabeled && { isLabeled: true }),
      ...(this.#outdated.has(`${member.name} ${endpoint.pool}`) && { isOutdated: true }),
    }
  }

  #reportInvalid(member: SerfMember, reason: string): void {
    this.#invalidTagCount++
    const key = JSON.stringify([member.name, reason])
    if (this.#logged.has(key) || this.#logged.size >= LOGGED_MAX) return
    this.#logged.add(key)
    this.#log.warn({ member: member.name, reason }, "ignoring a member's invalid tag")
  }
}

/** A member that is leaving still counts as alive. */
export function livenessOf({ status }: SerfMember): 'alive' | 'left' | 'failed' {
  return status === 'left' || status === 'failed' ? status : 'alive'
}

function keyOf(server: WantedServer): string {
  return `${server.pool} ${server.ip} ${server.port}`
}
