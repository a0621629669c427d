import type { JoinResult } from '../../memberlist/index.ts'
import type { Coordinate } from '../core/coordinate.ts'
import type { ReceivedResponse } from '../effects.ts'
import type { QueryParams } from '../serf-types.ts'
import type { SerfEvent } from '../events.ts'
import type { KeyOperation, KeySummary } from '../keys/key-requests.ts'
import type { SerfMember } from '../member.ts'

/** The parts of a join's result that the RPC reports. */
export type RpcJoinResult = Pick<JoinResult, 'contacted' | 'errors'>

/**
 * The agent's operations that the RPC server calls to carry out requests. If a method rejects, the
 * client gets the error message.
 */
export interface RpcBackend {
  members(): readonly SerfMember[]
  /**
   * Joins the cluster through the given addresses. Resolves even if no address responds, in which case
   * the result lists the errors.
   */
  join(addresses: readonly string[], options: { ignoreOldEvents: boolean }): Promise<RpcJoinResult>
  /** Leaves the cluster, but does not stop the agent. */
  leave(): Promise<void>
  /** Stops the agent. Called after the response to `leave` was sent. */
  afterLeave?(): void
  forceLeave(name: string, prune: boolean): Promise<void>
  userEvent(name: string, payload: Uint8Array, coalesce: boolean): Promise<void>
  tags(): Readonly<Record<string, string>>
  /** Replaces all tags. */
  setTags(tags: Record<string, string>): Promise<void>
  /** The agent's statistics in named sections (docs/internals/wire/serf-rpc.md §4.15). */
  stats(): Readonly<Record<string, Readonly<Record<string, string>>>>
  /**
   * Calls the listener for each event. Changes of several members can arrive as one event, as in Serf.
   * @returns a function that removes the listener
   */
  onEvent(listener: (event: SerfEvent) => void): () => void
  /** Sends a query, and returns its responses. The stream of responses ends at the query's deadline. */
  query(params: QueryParams): RpcQueryResponses | Promise<RpcQueryResponses>
  coordinate(node: string): Coordinate | undefined
  /**
   * Changes or lists the keys of all members. Never rejects. `error` is empty if all nodes succeeded.
   * @param key in base64; empty for `list`
   */
  keys(operation: KeyOperation, key: string): Promise<KeySummary & { readonly error: string }>
  /**
   * The source of log lines for the `monitor` command. If it is undefined, clients receive no lines.
   */
  readonly logs?: RpcLogSource | undefined
}

/** The agent's log in Serf's format, with all levels. */
export interface RpcLogSource {
  /** The latest lines, oldest first. */
  recent(): readonly string[]
  onLine(listener: (line: string) => void): () => void
}

export interface RpcQueryResponses extends AsyncIterable<ReceivedResponse> {
  /** Ends the query before its deadline. */
  close?(): void
}
