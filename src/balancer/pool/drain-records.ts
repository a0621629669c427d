/** An operator's drain, and the servers that it applies to. `drain/drains.ts` stores the drains. */
import { groupBy } from '../../base/tools/index.ts'
import { isRecordName, type NamedServer, recordNamesOf } from './names.ts'

/** Says that an operator has drained a server. */
export interface DrainRecord {
  /** A server's name or `ip:port`, or a member's name, which means all its servers. */
  readonly server: string
  /** Undefined if the server is drained in every pool. */
  readonly pool?: string | undefined
  /** The operator, and the node on which the command ran, such as `root@lb-1`. */
  readonly by: string
  /** The beginning of the drain, by the wall clock. It is only shown to people. */
  readonly atMs: number
  /** The time at which the operator's command stops waiting. It is only shown to people. */
  readonly deadlineMs?: number | undefined
  readonly reason?: string | undefined
  /** The drain is active even if fewer than `min_servers` servers are left. */
  readonly forced: boolean
}

/** Accepts a member's name or IP address, with or without a port. */
export function isServerName(text: unknown): text is string {
  return typeof text === 'string' && /^[A-Za-z0-9_.:[\]-]{1,136}$/.test(text)
}

/** Tells whether a drain applies to this server. A drain without a pool applies in all pools. */
export function appliesTo(drain: Pick<DrainRecord, 'server' | 'pool'>, server: NamedServer): boolean {
  const isInPool = drain.pool === undefined || drain.pool === server.pool
  return isInPool && isRecordName(drain.server, server)
}

/** Returns a function that finds the servers to which a drain applies. With many drains, `appliesTo` would be too slow. */
export function drainedAmong<T extends NamedServer>(
  servers: readonly T[],
): (drain: Pick<DrainRecord, 'server' | 'pool'>) => T[] {
  const pairs = servers.flatMap(server => recordNamesOf(server).map(name => ({ name, server })))
  const byName = groupBy(pairs, ({ name }) => name)
  return drain =>
    (byName.get(drain.server) ?? []).flatMap(({ server }) => (appliesTo(drain, server) ? [server] : []))
}
