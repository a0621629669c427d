/**
 * The `consul` provider, which lists the instances of one service in Consul's catalog, together with
 * their health.
 */
import { HttpClient, StatusError } from '../../../base/outbound/index.ts'
import type { ProviderSelection } from '../../pool/schema.ts'
import { AnyList, blockingQuery, type ListResponse } from '../drivers/blocking-query.ts'
import {
  asDraining,
  hasTags,
  parseInstances,
  planRemovalSteps,
  findRemovedInstances,
} from '../instances.ts'
import { NomadApi } from '../nomad/nomad-api.ts'
import { NomadWorkload } from '../nomad/nomad-workload.ts'
import type { PoolContext, StartProvider } from '../provider.ts'
import type { Entries, Entry, Registry } from '../registry.ts'
import { followRegistry } from '../registry-provider.ts'
import { readConsulConnection } from './connection.ts'
import { ConsulInstance } from './health.ts'

type ConsulSelection = NonNullable<ProviderSelection['consul']>

/**
 * The timeout for asking Consul why instances disappeared. The new server list waits for the response,
 * so the timeout is shorter than a typical `shutdown_delay`, which is how long Nomad keeps an instance
 * running after deregistering it.
 */
const LOOKUP_TIMEOUT_MS = 1_500
const NODES_MAX = 64

export const startConsulProvider: StartProvider<ConsulSelection> = (selection, context, scope) =>
  followRegistry(new ConsulRegistry(selection, context), context, scope)

/**
 * Lists the instances of a Consul service. It never uses Consul's `stale` mode, because a Consul server
 * that is cut off by a network partition would then silently return an outdated list.
 */
class ConsulRegistry implements Registry {
  readonly provider = 'consul'
  readonly list: string
  readonly workload?: NomadWorkload
  readonly #selection: ConsulSelection
  readonly #client: HttpClient
  readonly #port: number
  /** The instances in the previous list. */
  #listed: readonly ConsulInstance[] = []
  /** The `host:port` of the servers that were most recently in rotation. */
  #served: ReadonlySet<string>

  constructor(selection: ConsulSelection, context: PoolContext) {
    const { service, tags, datacenter, nomad_job: job, nomad_group: group } = selection
    this.list = `Consul's service ${service}${datacenter === undefined ? '' : ` in ${datacenter}`}`
    this.#selection = selection
    this.#client = new HttpClient(context.clock, () => readConsulConnection(context))
    this.#port = context.port
    const serving = context.lastServers.filter(({ state }) => state === 'ready')
    this.#served = new Set(serving.map(server => this.#toAddress(server)))
    if (job === undefined) return
    const keys = { job: 'from.consul.nomad_job', group: 'from.consul.nomad_group' }
    const api = new NomadApi(context, undefined)
    this.workload = new NomadWorkload(api, { service, tags, job, group, keys }, context.clock)
  }

  async *watch(signal: AbortSignal): AsyncGenerator<Entries> {
    const { service, datacenter: dc } = this.#selection
    // Don't use Consul's `passing` filter, because a draining instance would then look as if it had
    // been removed.
    const request = { path: `/v1/health/service/${encodeURIComponent(service)}`, query: { dc }, signal }
    try {
      for await (const response of blockingQuery(this.#client, request, 'x-consul-index'))
        yield* await this.#buildLists(response, signal)
    } catch (failure) {
      if (!(failure instanceof StatusError) || failure.status !== 403) throw failure
      const advice = `providers.consul.token_file or CONSUL_HTTP_TOKEN needs a valid token with ${this.#describeRequiredPermissions()}`
      throw new Error(`${failure.message}; ${advice}`, { cause: failure })
    }
  }

  async #buildLists(
    { items, headers, isNewer }: ListResponse,
    signal: AbortSignal,
  ): Promise<Entries[]> {
    const { all, refused } = parseInstances(items, ConsulInstance)
    const listed = all.filter(instance => hasTags(instance, this.#selection.tags))
    const gone = findRemovedInstances(this.#listed, all)
    const untagged = findRemovedInstances(findRemovedInstances(this.#listed, listed), gone)
    this.#listed = listed
    const isScaledToZero = items.length === 0 && (await this.workload?.isScaledToZero(signal)) === true
    // Decide whether to trust that the instances missing from this list are really gone. An empty list
    // is only trusted if the service was scaled to zero, because Consul also returns an empty list if
    // the token has lost its permissions.
    const isTrusted = isScaledToZero || (isNewer && items.length > 0)
    const stopped = isTrusted ? await this.#findStoppedByNomad(gone, signal) : []
    const rights = `the token lacks ${this.#describeRequiredPermissions()}`
    // Consul sends this header since version 1.11.
    const isFiltered = headers['x-consul-results-filtered-by-acls'] === 'true'
    const unknown = isFiltered ? rights : `nothing has registered it, or ${rights}`
    const whyEmpty = all.length > 0 ? 'no instance has all the tags in from.consul.tags' : unknown
    return planRemovalSteps(
      { entries: this.#keepUncheckedIfNoneReady(listed), refused, whyEmpty, isScaledToZero },
      [
        ...asDraining(stopped, 'says that Nomad is stopping it'),
        ...asDraining(untagged, 'no longer lists it with the required tag'),
      ],
    )
  }

  /**
   * Returns the instances in `gone` that Nomad is stopping. Nomad deregisters an instance just before
   * stopping it, and never drains it. Instances also disappear when their node's Consul agent leaves,
   * so an instance counts as stopped only if its node is still registered in Consul.
   */
  async #findStoppedByNomad(
    gone: readonly ConsulInstance[],
    signal: AbortSignal,
  ): Promise<ConsulInstance[]> {
    const nomadInstances = gone.filter(({ isOfNomad }) => isOfNomad)
    const request = { query: { dc: this.#selection.datacenter }, timeoutMs: LOOKUP_TIMEOUT_MS, signal }
    const registeredNodes = new Set<string>()
    const lookUpNode = async (node: string) => {
      const path = `/v1/health/node/${encodeURIComponent(node)}`
      if ((await this.#client.requestJson({ ...request, path }, AnyList)).value.length > 0)
        registeredNodes.add(node)
    }
    await Promise.allSettled(
      [...new Set(nomadInstances.map(({ node }) => node))].slice(0, NODES_MAX).map(lookUpNode),
    )
    return nomadInstances.filter(({ node }) => registeredNodes.has(node))
  }

  /**
   * Converts the instances to entries, and prevents a restart of Consul from draining the whole pool.
   * After such a restart, Consul reports every check as critical until the check has run. So while no
   * instance is ready, the instances that were last in rotation get the state `lost`, which leaves the
   * decision to HAProxy's health checks. An instance whose Consul check has actually run and failed is
   * still drained.
   */
  #keepUncheckedIfNoneReady(listed: readonly ConsulInstance[]): readonly Entry[] {
    const serving = listed.filter(({ state }) => state !== 'draining')
    if (serving.length > 0) {
      this.#served = new Set(serving.map(instance => this.#toAddress(instance)))
      return listed
    }
    return listed.map(instance =>
      instance.isUnchecked && this.#served.has(this.#toAddress(instance))
        ? { ...instance, state: 'lost' }
        : instance,
    )
  }

  #toAddress({ host, port = this.#port }: Pick<Entry, 'host' | 'port'>): string {
    return `${host}:${port}`
  }

  #describeRequiredPermissions(): string {
    return `read on service "${this.#selection.service}" and on node_prefix ""`
  }
}
