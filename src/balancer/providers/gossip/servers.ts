import type { WantedServer } from '../../pool/index.ts'
import type { Log } from '../../../base/tools/index.ts'
import type { BalancerSettings } from '../../haproxy/index.ts'
import type { SerfMember } from '../../../gossip/serf/index.ts'
import {
  getApplicationPrefix,
  getRunningDeployNumber,
  type Endpoint,
  isAllowedServerAddress,
  readEndpoints,
  serverName,
  mayHaveServers,
  listAnnouncedPools,
  usesPortOfPool,
  getLocalReplicas,
  recordOf,
} from '../../../cluster/tags/index.ts'

const WITHDRAWN_PER_MEMBER_MAX = 64
/**
 * The maximum number of servers per IP address and in total. Once a limit is reached, the tags of
 * further members aren't read. Without these limits, a malicious member could flood the load balancer
 * with servers by inventing other members, each of which can announce hundreds of ports.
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
export type LoopbackLookup = (member: string, port: number) => string | undefined

/**
 * Converts Serf's members into servers for the load balancer. It remembers each member's servers,
 * because the load balancer must also learn which servers are no longer announced.
 */
export class ServerView {
  #settings: SerfBackendDefaults
  readonly #ip: string
  readonly #log: Log
  readonly #loopbackOf: LoopbackLookup | undefined
  /**
   * Each member's servers, including withdrawn ones. The outer key is the member's name, and the inner
   * key comes from `toServerKey`.
   */
  readonly #serversByMember = new Map<string, Map<string, WantedServer>>()
  /** Contains the key `MEMBER POOL` for each host that has missed a deploy of that pool's service. */
  #outdated = new Set<string>()
  /** The members that were considered failed during the last call of `listServers`. */
  #failed = new Set<string>()
  readonly #logged = new Set<string>()
  #invalidTagCount = 0

  /** @param ip this node's address. If it is a loopback address, all members run on this machine. */
  constructor(settings: SerfBackendDefaults, ip: string, log: Log, loopbackOf?: LoopbackLookup) {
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
   * Returns all servers that members announce or have withdrawn, each with its member's liveness. The
   * servers of a reaped member are returned one last time, and then forgotten.
   * @param completeDeployOf returns the sequence number of a service's last completed deploy
   */
  listServers(
    members: readonly SerfMember[],
    completeDeployOf: (service: string) => number,
  ): WantedServer[] {
    this.#updateOutdatedServers(members, completeDeployOf)
    const names = new Set(members.map(member => member.name))
    const reaped = [...this.#serversByMember].filter(([name]) => !names.has(name))
    const reapedServers = reaped.flatMap(([, servers]) =>
      [...servers.values()].map(server => ({ ...server, liveness: 'reaped' as const })),
    )
    for (const [name] of reaped) this.#serversByMember.delete(name)
    const servers: WantedServer[] = reapedServers
    const countsByIp = new Map<string, number>()
    for (const member of this.#keepStaleMembersFailed(members)) {
      const count = countsByIp.get(member.ip) ?? 0
      const hasRoom = count < SERVERS_MAX.atOneIp && servers.length < SERVERS_MAX.inAll
      if (!hasRoom && mayHaveServers(member))
        this.#reportInvalid(
          member,
          'the limit on the number of servers, in total or per IP address, has been reached',
        )
      const memberServers = this.#mergeWithWithdrawn(
        member,
        hasRoom ? this.#readServersFromTags(member) : [],
      )
      // A member that is over the limit has just had its servers listed as withdrawn, so it can now be
      // forgotten. Otherwise, every member that an attacker invents would keep up to 64 withdrawn
      // servers in the list.
      if (!hasRoom) this.#serversByMember.delete(member.name)
      countsByIp.set(member.ip, count + memberServers.length)
      servers.push(...memberServers)
    }
    return servers
  }

  /**
   * When a failed member comes back, keeps its status at `failed` until its whole record has arrived.
   * The old record can't be used, because after a reboot another application may be listening on one of
   * the ports in that record.
   */
  #keepStaleMembersFailed(members: readonly SerfMember[]): SerfMember[] {
    const counted = members.map(member =>
      member.status === 'alive' && this.#failed.has(member.name) && recordOf(member).isStale
        ? { ...member, status: 'failed' as const }
        : member,
    )
    this.#failed = new Set(counted.flatMap(({ name, status }) => (status === 'failed' ? name : [])))
    return counted
  }

  /**
   * Finds the hosts that missed a deploy. When such a host comes back, its record still shows an old
   * deploy number. The load balancer can therefore tell that the host's servers are outdated even
   * before the host itself notices.
   */
  #updateOutdatedServers(
    members: readonly SerfMember[],
    completeDeployOf: (service: string) => number,
  ): void {
    const all = members.flatMap(member =>
      [...getLocalReplicas(member)].map(([service, local]) => ({
        service,
        local,
        key: `${member.name} ${local.pool}`,
      })),
    )
    // `took` is the number of the last deploy that the host received. It is 0 if the host's agent has
    // just started and hasn't reported the number yet. In that case, the host counts as outdated only
    // if it did before.
    const outdated = all.filter(({ service, local, key }) =>
      local.took === 0
        ? this.#outdated.has(key)
        : local.isOutdated || local.took < completeDeployOf(service),
    )
    const ofApplications = members.flatMap(member =>
      listAnnouncedPools(member)
        .filter(
          pool =>
            (getRunningDeployNumber(member, getApplicationPrefix(pool)) ?? Infinity) <
            completeDeployOf(pool),
        )
        .map(pool => `${member.name} ${pool}`),
    )
    this.#outdated = new Set([...outdated.map(({ key }) => key), ...ofApplications])
  }

  #mergeWithWithdrawn(member: SerfMember, servers: readonly WantedServer[]): WantedServer[] {
    const announced = new Map(servers.map(server => [toServerKey(server), server]))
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

  #readServersFromTags(member: SerfMember): WantedServer[] {
    const { endpoints, refused } = readEndpoints(member, this.#settings.plain_pool)
    for (const reason of refused) this.#reportInvalid(member, reason)
    if (endpoints.length === 0) return []
    if (!isAllowedServerAddress(member.ip, this.#ip)) {
      this.#reportInvalid(member, `other hosts cannot reach the address ${member.ip}`)
      return []
    }
    const byPool = Map.groupBy(endpoints, ({ pool }) => pool)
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
      liveness: toLiveness(member),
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

/**
 * Converts a member's Serf status to the liveness of its servers. A member that is leaving still counts
 * as alive.
 */
export function toLiveness({ status }: SerfMember): 'alive' | 'left' | 'failed' {
  return status === 'left' || status === 'failed' ? status : 'alive'
}

function toServerKey(server: WantedServer): string {
  return `${server.pool} ${server.ip} ${server.port}`
}
