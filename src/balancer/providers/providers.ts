import type { ReportProvider } from '../../cluster/api/index.ts'
import { formatAddress, type Scope } from '../../base/tools/index.ts'
import type { BalancerSettings, PassCause } from '../haproxy/index.ts'
import { type NamedServer, type PoolLists, serverKey, type WantedServer } from '../pool/index.ts'
import { PoolProviders, type PoolProvidersDeps } from './pool-providers.ts'
import type { Provider, ClusterState } from './provider.ts'
import type { ProviderSettings } from './schema.ts'
import type { ProviderAlert } from './sentences.ts'
import type { Workload } from './workload.ts'

/** The servers of all providers. The fields `cluster` and `lists` help to tell why a server is missing. */
export interface AllServers {
  readonly servers: readonly WantedServer[]
  readonly cluster: ClusterState | undefined
  readonly lists: ReadonlyMap<string, PoolLists>
}

/** Combines all providers of one balancer into a single list of servers. */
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
   * Creates the object, and loads the saved lists. Call `configure` next, which starts the providers
   * that pools name in `from`.
   * @param ofCluster the providers that list the servers of members. They serve all pools that are open to
   * the cluster
   */
  static async start(ofCluster: readonly Provider[], deps: PoolProvidersDeps, scope: Scope) {
    const ofPools = scope.use(new PoolProviders(deps))
    const providers = new Providers(ofCluster, ofPools)
    providers.#former = await ofPools.load()
    return providers
  }

  /**
   * Applies new settings. Resolves when each new provider has made its first attempt to get its list.
   * Call `list` afterwards, because this change does not trigger `onChange`. Calls must not overlap.
   * Never throws.
   * @param access the section `providers`. Default: unchanged
   */
  async configure(settings: BalancerSettings, access?: ProviderSettings): Promise<void> {
    for (const provider of this.#ofCluster) provider.configure?.(settings)
    await this.#ofPools.configure(settings, access)
    for (const provider of this.#ofPools.providers()) provider.configure?.(settings)
  }

  /** Returns the workload of a pool whose servers an orchestrator runs. */
  workloadOf(pool: string): Workload | undefined {
    return this.#ofPools.providers(pool).find(({ workload }) => workload !== undefined)?.workload
  }

  /** Calls the listener when `list` may have changed. @returns a function that removes the listener */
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
    // A list may have lost servers while no agent ran.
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

  /** Call this when HAProxy's checks of a server begin to fail. */
  doubt(server: NamedServer): void {
    for (const provider of this.#all()) provider.doubt?.(server)
  }

  #all(): Provider[] {
    return [...this.#ofCluster, ...this.#ofPools.providers()]
  }
}

/**
 * True if the server belongs to a member whose agent is running. Such a member knows the server's state
 * better than a list does, so its entry replaces the list's entry.
 */
function isOfRunningMember({ liveness, agent = 'answers' }: WantedServer): boolean {
  return (liveness === 'alive' || liveness === 'withdrawn') && agent === 'answers'
}

/** Returns `servers` without those that are also in `others`, compared by pool and address. */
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
