/** The interface between a balancer and the places where it finds servers. docs/internals/extending.md says how to add one. */
import type { Deps, Scope } from '../../base/tools/index.ts'
import type { ProviderSettings } from './schema.ts'
import type { BalancerSettings, PassCause } from '../haproxy/index.ts'
import type { MemberStates, NamedServer, Source, WantedServer } from '../pool/index.ts'
import type { ProviderAlert } from './sentences.ts'
import type { Workload } from './workload.ts'

/**
 * Tells a balancer which servers exist. It does not decide which of them get traffic.
 * `test/support/provider-conformance.ts` checks what all providers promise.
 */
export interface Provider {
  /** The value of `source` for each server of this provider. */
  readonly source: Source
  /** Returns the provider's current list. Does not wait, and never throws. */
  list(): Listing
  /** Calls the listener when `list` may have changed. @returns a function that removes the listener */
  onChange(listener: (causes: readonly PassCause[]) => void): () => void

  /** Returns alerts for problems that a `Listing` cannot express. */
  alerts?(): readonly ProviderAlert[]
  /** Is called with the balancer's settings, at the start and after each change. */
  configure?(settings: BalancerSettings): void
  /** Is called when HAProxy's checks of a server begin to fail. */
  doubt?(server: NamedServer): void
  /** The workload, if an orchestrator runs the provider's servers. The pool's `scale` then sets their number. */
  readonly workload?: Workload | undefined
}

/**
 * A complete list of servers, or the reason why it is unknown. An error never appears as an empty list.
 */
export type Listing = ServerList | { readonly unknown: string }

export interface ServerList {
  /** All servers. A server that is missing here counts as removed. */
  readonly servers: readonly WantedServer[]
  /** An error text for each entry that could not become a server. */
  readonly refused?: readonly string[]
  /** Names the parts of the input that have no effect, such as `label "job"`. */
  readonly ignored?: readonly string[]
  /** The state of the cluster. Set only by a provider whose servers belong to members. */
  readonly cluster?: ClusterState
}

/** The facts about members that tell why a server is missing from the list. */
export interface ClusterState {
  readonly members: MemberStates
  /**
   * The clock time at which this node first saw another live member. Before that time, the list lacks
   * the servers of other members.
   */
  readonly joinedAtMs: number | undefined
  /** How many invalid tags were read since the start. */
  readonly invalidTagCount: number
}

/**
 * Starts a provider for one pool. Resolves after the provider's first attempt to get its list, or after
 * a short time if that attempt hangs. Never throws. The end of `scope` stops the provider.
 * @param from the provider's value in `balancer.pools.NAME.from`
 */
export type StartProvider<T> = (from: T, context: PoolContext, scope: Scope) => Promise<Provider>

/** The settings and environment variables that say how to reach a registry. */
export interface RegistryAccess {
  /** The section `providers` of `muster.yaml`. Its settings override the variables in `env`. */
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
   * True if `lastServers` comes from the same `from` setting that the pool has now. If it is false,
   * those servers do not count as lost when they are missing in the new list.
   */
  readonly isSameList: boolean
  /**
   * Checks whether an agent that runs as root may trust a file. A call can take some milliseconds.
   * @returns why the file is unsafe, or undefined if it is safe
   */
  readonly distrustOf: (path: string) => string | undefined
}
