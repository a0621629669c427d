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
  readonly #ofCluster: readonly Provider[]
  readonly #ofPools: PoolProviders
  /** The servers that were saved before the agent's restart. The first call of `list` clears them. */
  #former: readonly WantedServer[] = []
  #closedPools: ProviderAlert[] = []
  /** The reports of the cluster's providers at the last call of `list`. */
  #clusterReports: ReportProvider[] = []

  private constructor(ofCluster: readonly Provider[], ofPools: PoolProviders) {
    this.#ofCluster = ofCluster
    this.#ofPools = ofPools
  }

  /**
   * Creates a `Providers` instance and loads the saved server lists. Call `configure` next, which
   * starts the providers that pools specify in `from`.
   * @param ofCluster the providers that list the servers of cluster members. They supply every pool
   *   that doesn't set `from.cluster` to false.
   */
  static async start(ofCluster: readonly Provider[], deps: PoolProvidersDeps, scope: Scope) {
    const ofPools = scope.use(new PoolProviders(deps))
    const providers = new Providers(ofCluster, ofPools)
    providers.#former = await ofPools.load()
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
    for (const provider of this.#ofCluster) provider.configure?.(settings)
    await this.#ofPools.configure(settings, access)
    for (const provider of this.#ofPools.providers()) provider.configure?.(settings)
  }

  /** Returns the pool's workload, or undefined if no orchestrator runs the pool's servers. */
  workloadOf(pool: string): Workload | undefined {
    return this.#ofPools.providers(pool).find(({ workload }) => workload !== undefined)?.workload
  }

  /**
   * Calls the listener when the result of `list` may have changed.
   * @returns a function that removes the listener
   */
  onChange(listener: (causes: readonly PassCause[]) => void): () => void {
    const stops = [...this.#ofCluster, this.#ofPools].map(provider => provider.onChange(listener))
    return () => {
      for (const stop of stops) stop()
    }
  }

  /**
   * Returns all servers, each with its source. Some removed servers, such as those of a reaped member,
   * appear in the result one last time. The next call leaves them out.
   */
  list(): AllServers {
    const lists = this.#ofPools.lists()
    const listings = this.#ofCluster.map(provider => ({ ...provider.list(), source: provider.source }))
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
    const ofMembers = announced.filter(isOpen)
    const current = this.#ofPools.servers()
    const notListed = new Set(withoutThoseOf(current, shutOut))
    this.#closedPools = shutOut
      .filter(({ liveness }) => liveness === 'alive')
      .map(server => closedPoolAlert(server, !notListed.has(server)))
    // Mark saved servers that are no longer listed as unlisted, because they may have been removed from
    // their list while no agent was running.
    const former = withoutThoseOf(current, this.#former).map(unlisted)
    this.#former = []
    const listed = withoutThoseOf(ofMembers.filter(isOfRunningMember), [...current, ...former])
    return {
      servers: [...listed, ...ofMembers, ...shutOut.map(unlisted)],
      cluster: known.find(({ cluster }) => cluster !== undefined)?.cluster,
      lists,
    }
  }

  alerts(): ProviderAlert[] {
    const own = this.#all().flatMap(provider => provider.alerts?.() ?? [])
    return [...this.#ofPools.alerts(), ...own, ...this.#closedPools]
  }

  reports(): ReportProvider[] {
    return [...this.#clusterReports, ...this.#ofPools.reports()]
  }

  /** Tells all providers that HAProxy's health checks of a server have started failing. */
  doubt(server: NamedServer): void {
    for (const provider of this.#all()) provider.doubt?.(server)
  }

  #all(): Provider[] {
    return [...this.#ofCluster, ...this.#ofPools.providers()]
  }
}

/**
 * Returns true if the server belongs to a member whose agent is running. Such a member knows the
 * server's state better than an external list does, so the member's entry replaces the list's entry.
 */
function isOfRunningMember({ liveness, agent = 'answers' }: WantedServer): boolean {
  return (liveness === 'alive' || liveness === 'withdrawn') && agent === 'answers'
}

/** Returns the servers in `servers` that are not in `others`, compared by pool and address. */
function withoutThoseOf(others: readonly WantedServer[], servers: readonly WantedServer[]) {
  if (servers.length === 0 || others.length === 0) return servers
  const keyOf = (server: WantedServer) => serverKey(server.pool, formatAddress(server))
  const taken = new Set(others.map(keyOf))
  return servers.filter(server => !taken.has(keyOf(server)))
}

/**
 * Marks a server as unlisted. An unlisted server is not added to its pool. If it is already in the pool,
 * it is drained.
 */
function unlisted(server: WantedServer): WantedServer {
  const isPresent = server.liveness === 'alive' || server.liveness === 'failed'
  return isPresent ? { ...server, liveness: 'unlisted' } : server
}

function closedPoolAlert(server: WantedServer, isListed: boolean): ProviderAlert {
  const { host: member, name, pool } = server
  const code = isListed ? 'member-is-listed' : 'pool-without-cluster'
  return { code, member, server: name, address: formatAddress(server), pool }
}
