/**
 * Defines the record of an operator's drain, and determines which servers it applies to. The records
 * are stored by `drain/drains.ts`.
 */
import { matchesDrainRecordName, type NamedServer, listDrainRecordNames } from './names.ts'

/** The record that an operator drained a server. */
export interface DrainRecord {
  /**
   * The name or `ip:port` of a server, or the name of a member, which stands for all of that member's
   * servers.
   */
  readonly server: string
  /** The pool in which the server is drained, or undefined if it is drained in every pool. */
  readonly pool?: string | undefined
  /** The operator, and the node on which the command ran, such as `root@lb-1`. */
  readonly by: string
  /** The wall clock time at which the drain started. It is used only for display. */
  readonly atMs: number
  /** The time at which the operator's command stops waiting. It is used only for display. */
  readonly deadlineMs?: number | undefined
  readonly reason?: string | undefined
  /** If true, the drain applies even if it leaves fewer than `min_servers` servers in rotation. */
  readonly forced: boolean
}

/** Returns true if the value looks like a member's name or an IP address, with or without a port. */
export function isServerName(text: unknown): text is string {
  return typeof text === 'string' && /^[A-Za-z0-9_.:[\]-]{1,136}$/.test(text)
}

/** Returns true if a drain applies to the server. A drain without a pool applies in all pools. */
export function drainAppliesTo(
  drain: Pick<DrainRecord, 'server' | 'pool'>,
  server: NamedServer,
): boolean {
  const isInPool = drain.pool === undefined || drain.pool === server.pool
  return isInPool && matchesDrainRecordName(drain.server, server)
}

/**
 * Indexes `servers` by name, and returns a function that finds the servers to which a drain applies.
 * With many drains, calling `drainAppliesTo` for every server would be too slow.
 */
export function createDrainedServerFinder<T extends NamedServer>(
  servers: readonly T[],
): (drain: Pick<DrainRecord, 'server' | 'pool'>) => T[] {
  const pairs = servers.flatMap(server => listDrainRecordNames(server).map(name => ({ name, server })))
  const byName = Map.groupBy(pairs, ({ name }) => name)
  return drain =>
    (byName.get(drain.server) ?? []).flatMap(({ server }) =>
      drainAppliesTo(drain, server) ? [server] : [],
    )
}
