/** The interface between a balancer and the places where it finds servers. docs/providers.md says how to add one. */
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
  /** The source that each server of this provider gets. */
  readonly source: Source
  /** Returns what the provider knows now. Does not wait, and never throws. */
  list(): Listing
  /** Reports that `list` may have changed. @returns a function that ends the reports */
  onChange(listener: (causes: readonly PassCause[]) => void): () => void

  /** Problems that a `Listing` cannot tell. */
  alerts?(): readonly ProviderAlert[]
  /** Takes the balancer's settings, at the start and after each change. */
  configure?(settings: BalancerSettings): void
  /** Learns that HAProxy's checks of a server have begun to fail. */
  doubt?(server: NamedServer): void
  /** The workload, if an orchestrator runs the provider's servers. The pool's `scale` then sets their number. */
  readonly workload?: Workload | undefined
}

/** A whole list, or why there is none. An error is never an empty list. */
export type Listing = ServerList | { readonly unknown: string }

export interface ServerList {
  /** All servers. One that is missing here has gone. */
  readonly servers: readonly WantedServer[]
  /** Says for each entry that has not become a server what is wrong with it. */
  readonly refused?: readonly string[]
  /** Names the parts of the input that have no effect, such as `label "job"`. */
  readonly ignored?: readonly string[]
  /** The state of the ring, if the servers belong to members, which can fail and leave. */
  readonly ring?: RingState
}

/** The facts about members that tell why a server is missing from the list. */
export interface RingState {
  readonly members: MemberStates
  /**
   * The time at which this node first saw another live member, in ms of the clock. Until then, the list
   * lacks their servers.
   */
  readonly joinedAtMs: number | undefined
  /** How many invalid tags were read since the start. */
  readonly invalidTagCount: number
}

/**
 * Starts a provider for one pool. Resolves after its first look, or after a short time if that hangs.
 * Never throws. The end of `scope` stops the provider.
 * @param from its value in `balancer.pools.NAME.from`
 */
export type StartProvider<T> = (from: T, context: PoolContext, scope: Scope) => Promise<Provider>

/** The things that tell how to reach a registry. */
export interface RegistryAccess {
  /** The section `providers`. It beats `env`. */
  readonly settings: ProviderSettings
  /** The agent's variables. Empty ones are left out. */
  readonly env: Readonly<Record<string, string | undefined>>
  /** The setting `docker.socket`. */
  readonly dockerSocket: string
}

/** The things that the provider of one pool can use. */
export interface PoolContext extends Deps, RegistryAccess {
  readonly pool: string
  /** The port of servers that name none. */
  readonly port: number
  /** True if HAProxy speaks TLS to the pool's servers. */
  readonly usesTls: boolean
  /** The provider's last list for this pool, perhaps of an earlier agent. */
  readonly lastServers: readonly WantedServer[]
  /** False if `from` has changed since then. A new list has not lost the servers of the old one. */
  readonly isSameList: boolean
  /** Says why root must not obey a file. Undefined: it may. Can take some milliseconds. */
  readonly distrustOf: (path: string) => string | undefined
}
