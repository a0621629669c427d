/**
 * The interface between a load balancer and its sources of service discovery.
 * docs/internals/extending.md explains how to add a provider.
 */
import type { Deps, Scope } from '../../base/tools/index.ts'
import type { ProviderSettings } from './schema.ts'
import type { BalancerSettings, PassCause } from '../haproxy/index.ts'
import type { MemberStates, NamedServer, Source, WantedServer } from '../pool/index.ts'
import type { ProviderAlert } from './sentences.ts'
import type { Workload } from './workload.ts'

/**
 * Tells a load balancer which servers exist. A provider doesn't decide which servers get traffic.
 * `test/support/provider-conformance.ts` tests the guarantees that every provider must meet.
 */
export interface Provider {
  /** The value of `source` for each server of this provider. */
  readonly source: Source
  /** Returns the provider's current list. Does not wait, and never throws. */
  list(): ServerListing
  /**
   * Calls the listener when the result of `list` may have changed.
   * @returns a function that removes the listener
   */
  onChange(listener: (causes: readonly PassCause[]) => void): () => void

  /** Returns alerts for problems that a `ServerListing` cannot express. */
  alerts?(): readonly ProviderAlert[]
  /** Called with the load balancer's settings, at startup and after each change. */
  configure?(settings: BalancerSettings): void
  /** Called when HAProxy's health checks of a server start failing. */
  onChecksFailing?(server: NamedServer): void
  /**
   * The workload, if an orchestrator runs the provider's servers. The pool's `scale` setting then
   * controls the workload's number of replicas.
   */
  readonly workload?: Workload | undefined
}

/**
 * A complete list of servers, or the reason why it is unknown. An error never appears as an empty list.
 */
export type ServerListing = ServerList | { readonly unknown: string }

export interface ServerList {
  /** All servers. A server that is missing here counts as removed. */
  readonly servers: readonly WantedServer[]
  /** An error message for each entry that couldn't be converted into a server. */
  readonly refused?: readonly string[]
  /** The parts of the input that have no effect, such as `label "job"`. */
  readonly ignored?: readonly string[]
  /** The state of the cluster. Set only by a provider whose servers belong to members. */
  readonly cluster?: ClusterState
}

/** Facts about the cluster's members that help explain why a server is missing from the list. */
export interface ClusterState {
  readonly members: MemberStates
  /**
   * The clock time at which this node first saw another live member. Until then, the list doesn't
   * include the servers of other members.
   */
  readonly joinedAtMs: number | undefined
  /** The number of invalid tags that were read since the agent started. */
  readonly invalidTagCount: number
}

/**
 * Starts a provider for one pool. Resolves after the provider's first attempt to get its list, or after
 * a short time if that attempt hangs. It never throws. The provider stops when `scope` closes.
 * @param from the provider's value in `balancer.pools.NAME.from`
 */
export type StartProvider<T> = (from: T, context: PoolContext, scope: Scope) => Promise<Provider>

/** The settings and environment variables that say how to reach a registry. */
export interface RegistryAccess {
  /**
   * The `providers` section of the agent's configuration. These settings override the environment
   * variables in `env`.
   */
  readonly settings: ProviderSettings
  /** The agent's environment variables. Empty variables are left out. */
  readonly env: Readonly<Record<string, string | undefined>>
  /** The setting `docker.socket`. */
  readonly dockerSocket: string
}

/** The settings and dependencies that the provider of one pool gets. */
export interface PoolContext extends Deps, RegistryAccess {
  readonly pool: string
  /** The default port, for servers that are listed without a port. */
  readonly port: number
  /** True if HAProxy speaks TLS to the pool's servers. */
  readonly usesTls: boolean
  /** The provider's last list for this pool. It may be from before a restart of the agent. */
  readonly lastServers: readonly WantedServer[]
  /**
   * True if `lastServers` came from the same `from` setting that the pool has now. If the setting has
   * changed, the new list is expected to differ, so servers that are missing from it aren't kept as a
   * precaution against data loss in the registry (see `losses.ts`).
   */
  readonly isSameList: boolean
  /**
   * Checks whether an agent that runs as root may trust a file. A call can take a few milliseconds.
   * @returns the reason why the file is unsafe, or undefined if it is safe
   */
  readonly findTrustProblem: (path: string) => string | undefined
}
