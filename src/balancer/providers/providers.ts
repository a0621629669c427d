import type { ReportProvider } from '../../cluster/api/index.ts'
import { formatAddress, type Scope } from '../../base/tools/index.ts'
import type { BalancerSettings, PassCause } from '../haproxy/index.ts'
import { type NamedServer, type PoolLists, serverKey, type WantedServer } from '../pool/index.ts'
import { PoolProviders, type PoolProvidersDeps } from './pool-providers.ts'
import type { Provider, ClusterState } from './provider.ts'
import type { ProviderSettings } from './schema.ts'
import type { ProviderAlert } from './sentences.ts'
import type { Workload } from './workload.ts'

/**
 * The servers of all providers. The `cluster` and `lists` fields help explain why a server is missing.
 */
export interface AllServers {
  readonly servers: readonly WantedServer[]
  readonly cluster: ClusterState | undefined
  readonly lists: ReadonlyMap<string, PoolLists>
}

/** Combines all of a load balancer's providers into a single list of servers. */
export class Providers {
  readonly #clusterProviders: readonly Provider[]
  readonly #poolProviders: PoolProviders
  /** The servers that were saved before the agent's restart. The first call of `list` clears them. */
  #savedServers: readonly WantedServer[] = []
  #closedPoolAlerts: ProviderAlert[] = []
  /** The reports of the cluster's providers at the last call of `list`. */
  #clusterReports: ReportProvider[] = []

  private constructor(clusterProviders: readonly Provider[], poolProviders: PoolProviders) {
    this.#clusterProviders = clusterProviders
    this.#poolProviders = poolProviders
  }

  /**
   * Creates a `Providers` instance and loads the saved server lists. Call `configure` next, which
   * starts the providers that pools specify in `from`.
   * @param clusterProviders the providers that list the servers of cluster members. They supply every pool
   *   that doesn't set `from.cluster` to false.
   */
  static async start(clusterProviders: readonly Provider[], deps: PoolProvidersDeps, scope: Scope) {
    const poolProviders = scope.use(new PoolProviders(deps))
    const providers = new Providers(clusterProviders, poolProviders)
    providers.#savedServers = await poolProviders.load()
    return providers
  }

  /**
   * Applies new settings, and resolves once each new provider has made its first attempt to get its
   * list. Call `list` afterward, because this change doesn't trigger `onChange`. Calls must not
   * overlap. It never throws.
   * @param access the `providers` section of the settings. If omitted, the current section stays in
   *   effect.
   */
  async configure(settings: BalancerSettings, access?: ProviderSettings): Promise<void> {
    for (const provider of this.#clusterProviders) provider.configure?.(settings)
    await this.#poolProviders.configure(settings, access)
    for (const provider of this.#poolProviders.providers()) provider.configure?.(settings)
  }

  /** Returns the pool's workload, or undefined if no orchestrator runs the pool's servers. */
  findWorkload(pool: string): Workload | undefined {
    return this.#poolProviders.providers(pool).find(({ workload }) => workload !== undefined)?.workload
  }

  /**
   * Calls the listener when the result of `list` may have changed.
   * @returns a function that removes the listener
   */
  onChange(listener: (causes: readonly PassCause[]) => void): () => void {
    const stops = [...this.#clusterProviders, this.#poolProviders].map(provider =>
      provider.onChange(listener),
    )
    return () => {
      for (const stop of stops) stop()
    }
  }

  /**
   * Returns all servers, each with its source. Some removed servers, such as those of a reaped member,
   * appear in the result one last time. The next call leaves them out.
   */
  list(): AllServers {
    const lists = this.#poolProviders.getListStatusByPool()
    const listings = this.#clusterProviders.map(provider => ({
      ...provider.list(),
      source: provider.source,
    }))
    const known = listings.flatMap(listing => ('unknown' in listing ? [] : listing))
    this.#clusterReports = listings.map(({ source: { provider: name }, ...listing }) =>
      'unknown' in listing
        ? { name, state: 'unknown', servers: 0, note: listing.unknown }
        : {
            name,
            state: 'ok',
            servers: listing.servers.filter(({ liveness }) => liveness === 'alive').length,
            note: '',
          },
    )
    const announced = known.flatMap(({ servers, source }) =>
      servers.map(server => ({ ...server, source })),
    )
    const isOpen = ({ pool }: WantedServer) => lists.get(pool)?.hasCluster !== false
    const shutOut = announced.filter(server => !isOpen(server))
    const memberServers = announced.filter(isOpen)
    const current = this.#poolProviders.servers()
    const notListed = new Set(excludeServers(current, shutOut))
    this.#closedPoolAlerts = shutOut
      .filter(({ liveness }) => liveness === 'alive')
      .map(server => rejectedMemberServerAlert(server, !notListed.has(server)))
    // A server that was saved before the agent's restart may have been removed from its provider's list
    // while no agent was running. Mark such servers as `unlisted`, so that they are drained.
    const former = excludeServers(current, this.#savedServers).map(markUnlisted)
    this.#savedServers = []
    const listed = excludeServers(memberServers.filter(belongsToRunningMember), [...current, ...former])
    return {
      servers: [...listed, ...memberServers, ...shutOut.map(markUnlisted)],
      cluster: known.find(({ cluster }) => cluster !== undefined)?.cluster,
      lists,
    }
  }

  alerts(): ProviderAlert[] {
    const own = this.#all().flatMap(provider => provider.alerts?.() ?? [])
    return [...this.#poolProviders.alerts(), ...own, ...this.#closedPoolAlerts]
  }

  reports(): ReportProvider[] {
    return [...this.#clusterReports, ...this.#poolProviders.reports()]
  }

  /** Tells all providers that HAProxy's health checks of a server have started failing. */
  onChecksFailing(server: NamedServer): void {
    for (const provider of this.#all()) provider.onChecksFailing?.(server)
  }

  #all(): Provider[] {
    return [...this.#clusterProviders, ...this.#poolProviders.providers()]
  }
}

/**
 * Returns true if the server belongs to a member whose agent is running. Such a member knows the
 * server's state better than an external list does, so the member's entry replaces the list's entry.
 */
function belongsToRunningMember({ liveness, agent = 'answers' }: WantedServer): boolean {
  return (liveness === 'alive' || liveness === 'withdrawn') && agent === 'answers'
}

/** Returns the servers in `servers` that are not in `excluded`, compared by pool and address. */
function excludeServers(excluded: readonly WantedServer[], servers: readonly WantedServer[]) {
  if (servers.length === 0 || excluded.length === 0) return servers
  const keyOf = (server: WantedServer) => serverKey(server.pool, formatAddress(server))
  const taken = new Set(excluded.map(keyOf))
  return servers.filter(server => !taken.has(keyOf(server)))
}

/**
 * Marks a server as unlisted. An unlisted server is not added to its pool. If it is already in the pool,
 * it is drained.
 */
function markUnlisted(server: WantedServer): WantedServer {
  const isPresent = server.liveness === 'alive' || server.liveness === 'failed'
  return isPresent ? { ...server, liveness: 'unlisted' } : server
}

function rejectedMemberServerAlert(server: WantedServer, isListed: boolean): ProviderAlert {
  const { host: member, name, pool } = server
  const code = isListed ? 'member-is-listed' : 'pool-without-cluster'
  return { code, member, server: name, address: formatAddress(server), pool }
}
