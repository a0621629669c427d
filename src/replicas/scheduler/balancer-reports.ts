import type { Handlers } from '../../cluster/api/index.ts'
import type { OutlierOpinion } from './responses.ts'
import { formatAddress, type Scope } from '../../base/tools/index.ts'
import { getLocalReplicas } from '../../cluster/tags/index.ts'
import type { NodeTags } from '../../host/announce/index.ts'
import { isFromServerList, toMemberName, type Source } from '../../balancer/pool/index.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import { countServersInRotation } from './in-rotation.ts'
import { outlierEntry } from './outliers.ts'

/**
 * The maximum number of hosts and replicas that a load balancer announces as down. Any others are only
 * replaced after gossip has detected the failure.
 */
const DOWN_ENTRIES_MAX = 64

/** A load balancer's pools, reduced to the fields needed to tell hosts about their replicas. */
type Pools = readonly { readonly name: string; readonly servers: readonly Server[] }[]

interface Server {
  readonly name: string
  readonly ip: string
  readonly port: number
  readonly state: string
  readonly source?: Source | undefined
  readonly reason?: { readonly code: string; readonly also?: { readonly code: string } }
}

interface ReportDeps {
  readonly serf: Serf
  readonly tags: Pick<NodeTags, 'setEntries'>
  readonly pools: () => Pools
  readonly hasOutliers: () => boolean
  /**
   * Returns this load balancer's opinion on whether a server is an outlier.
   * @param endpoint The server's address as `ip:port`.
   */
  readonly opinionOf: (pool: string, endpoint: string) => OutlierOpinion
  /**
   * Calls the listener whenever the pools change.
   * @returns A function that removes the listener.
   */
  readonly onChange: (listener: () => void) => () => void
}

/**
 * Announces in this load balancer's record which hosts and replicas are down or are outliers, so that
 * the hosts can replace those replicas.
 */
export function announceDownServers(deps: ReportDeps, scope: Scope): void {
  const { serf, tags, pools, opinionOf, onChange } = deps
  const announce = () => {
    const scaledPools = new Map(
      serf.members().flatMap(member => {
        const locals = member.status === 'alive' ? [...getLocalReplicas(member).values()] : []
        return locals.length === 0 ? [] : [[member.name, locals.map(({ pool }) => pool)] as const]
      }),
    )
    // Skip this if possible, because listing large pools is slow.
    const all = scaledPools.size > 0 || deps.hasOutliers() ? pools() : []
    const outliers = all.flatMap(({ name, servers }) =>
      servers
        .filter(
          server =>
            !isFromServerList(server) && opinionOf(name, formatAddress(server)).cause !== undefined,
        )
        .map(server => outlierEntry(toMemberName(server), server.port)),
    )
    const losses = [...listDownServers(all, scaledPools), ...outliers].slice(0, DOWN_ENTRIES_MAX)
    tags.setEntries('down', new Map(losses.map(name => [name, true])))
  }
  scope.defer(onChange(announce))
  scope.defer(serf.onChange(announce))
  announce()
}

/**
 * Returns the API handlers with which a load balancer tells hosts which replicas are in rotation, and
 * whether a server is an outlier.
 */
export function createHostQueryHandlers({
  pools,
  opinionOf,
}: Pick<ReportDeps, 'pools' | 'opinionOf'>): Partial<Handlers> {
  const serversOf = (pool: string) => pools().find(({ name }) => name === pool)?.servers ?? []
  return {
    'GET /internal/in-traffic': ({ pool }) => countServersInRotation(serversOf(pool)),
    'GET /internal/outlier': ({ pool, host, port }) => {
      const server = serversOf(pool).find(
        server => !isFromServerList(server) && toMemberName(server) === host && server.port === port,
      )
      return opinionOf(pool, server === undefined ? '' : formatAddress(server))
    },
  }
}

/**
 * Lists the hosts whose servers are all down, and then each replica that is down, as `host:port`. A
 * replica is only listed while at least half of its pool works. If most of the pool is down, the cause
 * is probably a database, and a new replica wouldn't help.
 * @param scaledPools For each host, the pools of its services that have `scale`.
 */
export function listDownServers(
  pools: Pools,
  scaledPools: ReadonlyMap<string, readonly (string | undefined)[]>,
): string[] {
  const servers = pools.flatMap(pool => {
    const ready = pool.servers.filter(({ state }) => state === 'ready')
    const isMostlyUp = ready.length >= pool.servers.filter(isFailing).length
    return pool.servers
      .map(server => ({ ...server, host: toMemberName(server), isMostlyUp }))
      .filter(({ host }) => scaledPools.get(host)?.includes(pool.name) === true)
  })
  const hosts = [...Map.groupBy(servers, ({ host }) => host)]
    .filter(([, own]) => own.some(isDown) && own.every(({ state }) => state !== 'ready'))
    .map(([host]) => host)
  const single = servers.filter(server => isFailing(server) && server.isMostlyUp)
  return [...hosts.sort(), ...single.map(({ host, port }) => `${host}:${port}`).sort()]
}

/**
 * Returns true if the server is down, or is ejected for several minutes because it failed its health
 * checks repeatedly.
 */
function isFailing(server: Server): boolean {
  return isDown(server) || server.reason?.code === 'ejected-flapping'
}

/**
 * Returns true if the server fails its health checks. The state `down` alone doesn't show that, because
 * a new server also has that state until it is added to HAProxy.
 */
function isDown({ state, reason }: Server): boolean {
  return state === 'down' && reason?.also?.code !== 'not-placed' && reason?.also?.code !== 'maintenance'
}
