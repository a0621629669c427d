/**
 * The interface that each registry or orchestrator implements. `registry-provider.ts` wraps it in a
 * `Provider`.
 */
import type { Workload } from './workload.ts'

/** Follows the servers of one pool in a registry. */
export interface Registry {
  /** The provider's key in a pool's `from`, such as `consul`. */
  readonly provider: string
  /** Names the list in a sentence, such as `Consul's service web`. */
  readonly list: string
  /**
   * Yields the whole list at once, and again after each change, until `signal` aborts.
   * - It may yield the same list again.
   * - It need not pause to avoid a busy loop: the caller pauses between two lists.
   * - It must not resume from the position of an earlier call, such as Consul's index. The registry may
   *   have lost its data since then.
   * - It must put a deadline on each wait.
   * - It may return. That is no failure: the caller then calls it again.
   * @throws an error whose message fits into a sentence: what has failed, and which setting or
   * permission would fix it
   */
  watch(signal: AbortSignal): AsyncIterable<Entries>
  /** The workload, if an orchestrator runs the servers. */
  readonly workload?: Workload
}

/**
 * One complete list from a registry. An entry that is not a server now is left out, for example a task
 * that has ended. Every other entry appears in one of these fields.
 */
export interface Entries {
  readonly entries: readonly Entry[]
  /** An error text for each entry that cannot be read. */
  readonly refused?: readonly string[]
  /** Names the parts of the input that have no effect, although the operator may expect one. */
  readonly ignored?: readonly string[]
  /**
   * A likely reason for an empty list, such as a token without permission. Shown only if it is empty.
   */
  readonly whyEmpty?: string
  /**
   * True if the orchestrator wants zero replicas. An empty list is then not treated as a loss of data.
   */
  readonly isScaledToZero?: boolean
}

/** One server, as the registry lists it. The values are untrusted input, and are validated later. */
export interface Entry {
  /** The server's name in the registry, such as the name of a pod. Default: its host and port. */
  readonly name?: string | undefined
  /** An IP address or a host name. */
  readonly host: string
  /** Default: the `port` of the pool. */
  readonly port?: number | undefined
  /**
   * A whole number, 1 by default. With 0, the server is drained. If any weight in the list is above 256,
   * all weights are scaled down.
   */
  readonly weight?: number | undefined
  /**
   * The server's state in the registry.
   * - `ready`: it gets requests after a probe.
   * - `draining`: it gets no new requests, because it stops, is in maintenance or fails its checks.
   * - `lost`: the registry cannot reach its node, so HAProxy's checks decide.
   */
  readonly state: 'ready' | 'draining' | 'lost'
  /** True if the server gets requests only while no other server takes any. */
  readonly isBackup?: boolean | undefined
  /**
   * Why the server is draining. The text follows the list's name in a sentence, as in "Consul's service
   * web has it in maintenance".
   */
  readonly why?: string | undefined
}
