/** The part that differs between registries and orchestrators. `registry-provider.ts` makes a provider of it. */
import type { Workload } from './workload.ts'

/** Follows the servers of one pool in a registry. */
export interface Registry {
  /** The key in `from`. */
  readonly provider: string
  /** Names the list in a sentence, such as `Consul's service web`. */
  readonly list: string
  /**
   * Yields the whole list at once, and again after each change, until `signal` aborts. The same list may be
   * yielded again. The caller pauses between two lists, so a loop needs no pause of its own for safety.
   * Each call starts without an index of an earlier call, because the registry may have lost its data.
   * Each wait has a deadline. If it returns, it is called again, and that is no failure.
   * @throws an error whose message is a part of a sentence: what has failed, and which setting or right helps
   */
  watch(signal: AbortSignal): AsyncIterable<Entries>
  /** The workload, if an orchestrator runs the servers. */
  readonly workload?: Workload
}

/** Each entry of the registry is in one of these lists, or it is no server now, such as a task that has ended. */
export interface Entries {
  readonly entries: readonly Entry[]
  /** Says for each entry that cannot be read what is wrong with it. */
  readonly refused?: readonly string[]
  /** Names input without an effect that the operator may expect to have one. */
  readonly ignored?: readonly string[]
  /** Says why there may be no entry, such as a token that lacks a right. Is shown only then. */
  readonly whyEmpty?: string
  /** The orchestrator says that no server is wanted. So an empty list is no loss of data. */
  readonly isScaledToZero?: boolean
}

/** One server, as the registry has it. All fields are checked later, and may be hostile. */
export interface Entry {
  /** The name by which people know it there, such as that of a pod. Default: its host and port. */
  readonly name?: string | undefined
  /** An IP address or a host name. */
  readonly host: string
  /** Default: the `port` of the pool. */
  readonly port?: number | undefined
  /** A whole number, 1 by default. If one is above 256, all are scaled down. With 0, the server is drained. */
  readonly weight?: number | undefined
  /**
   * `ready`: gets requests after a probe. `draining`: gets no new ones, because the registry says that it stops,
   * is in maintenance or fails its checks. `lost`: the registry has lost touch with its node, so HAProxy's checks decide.
   */
  readonly state: 'ready' | 'draining' | 'lost'
  /** True if the server gets requests only while no other server takes any. */
  readonly isBackup?: boolean | undefined
  /** Follows the name of the list in a sentence about a server that drains, such as `has it in maintenance`. */
  readonly why?: string | undefined
}
