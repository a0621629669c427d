/**
 * The interface that each registry or orchestrator implements. `registry-provider.ts` wraps it in a
 * `Provider`.
 */
import type { Workload } from './workload.ts'

/** Follows the servers of one pool in a registry. */
export interface Registry {
  /** The provider's key in a pool's `from`, such as `consul`. */
  readonly provider: string
  /** The list's name for use in messages, such as `Consul's service web`. */
  readonly list: string
  /**
   * Yields the whole list immediately, and again after each change, until `signal` aborts. An
   * implementation:
   * - May yield the same list twice.
   * - Doesn't need to pause to avoid a busy loop, because the caller pauses between lists.
   * - Must not resume from the position of an earlier call, such as Consul's index, because the
   *   registry may have lost its data since then.
   * - Must put a deadline on every wait.
   * - May return at any time. That is not a failure, and the caller simply calls `watch` again.
   * @throws an error whose message can be embedded in a sentence. It says what failed, and which
   *   setting or permission would fix it.
   */
  watch(signal: AbortSignal): AsyncIterable<Entries>
  /** The workload, if an orchestrator runs the servers. */
  readonly workload?: Workload
}

/**
 * One complete list from a registry. Entries that aren't currently servers, such as tasks that have
 * exited, are left out. Every other entry appears in one of these fields.
 */
export interface Entries {
  readonly entries: readonly Entry[]
  /** An error message for each entry that couldn't be parsed. */
  readonly refused?: readonly string[]
  /** The parts of the input that have no effect, although the operator may expect them to. */
  readonly ignored?: readonly string[]
  /**
   * A likely reason for an empty list, such as a token without permission. It is only shown if the list
   * is empty.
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
   * The load balancing weight, an integer that defaults to 1. A weight of 0 drains the server. If any
   * weight in the list is above 256, all weights are scaled down.
   */
  readonly weight?: number | undefined
  /**
   * The server's state in the registry.
   * - `ready`: it gets requests once it passes a probe.
   * - `draining`: it gets no new requests, because it is stopping, is in maintenance or is failing its
   *   checks.
   * - `lost`: the registry can't reach its node, so HAProxy's health checks decide whether it gets
   *   requests.
   */
  readonly state: 'ready' | 'draining' | 'lost'
  /** True if the server only gets requests while no other server is available. */
  readonly isBackup?: boolean | undefined
  /**
   * Why the server is draining. In messages, this phrase follows the list's name, as in "Consul's
   * service web says that it is in maintenance mode".
   */
  readonly why?: string | undefined
}
