import * as z from 'zod'
import { formatAddress } from '../../base/tools/index.ts'
import type { SharedState, Table } from '../../cluster/state/index.ts'
import {
  type DrainRecord,
  isServerName,
  type NamedServer,
  listDrainRecordNames,
} from '../pool/index.ts'
import { isPoolName } from '../../cluster/tags/tags.ts'
import type { Serf } from '../../gossip/serf/index.ts'
import type { ServiceStatus } from '../../host/supervisor/index.ts'

/** A server in one pool or, if `pool` is undefined, in all pools. */
export type DrainTarget = Pick<DrainRecord, 'server' | 'pool'>

/** A drain that began or ended, on any node. */
export interface DrainChange {
  readonly target: DrainTarget
  readonly before: DrainRecord | undefined
  readonly after: DrainRecord | undefined
  /**
   * The node that stored or removed the drain. Undefined if the drain was dropped because the shared
   * state reached a limit.
   */
  readonly writer: string | undefined
}

export const oneLine = z
  .string()
  .regex(/^\P{C}{1,200}$/u, 'must be a single line of at most 200 characters')
/** A Unix time in milliseconds, limited to the range that JavaScript can format as a date. */
const time = z.int().min(0).max(1e14)

export const StoredDrain = z.object({
  by: oneLine,
  atMs: time,
  deadlineMs: time.optional(),
  reason: oneLine.optional(),
  forced: z.boolean(),
})
type StoredDrain = z.output<typeof StoredDrain>

/**
 * The drains that operators have requested anywhere in the cluster. They are stored in a table of the
 * shared state, so every node has all of them.
 */
export class Drains {
  readonly #table: Table<StoredDrain>
  readonly #serf: Pick<Serf, 'local'>

  constructor(deps: { readonly state: SharedState; readonly serf: Pick<Serf, 'local'> }) {
    this.#table = deps.state.table('drain', StoredDrain)
    this.#serf = deps.serf
  }

  /** Returns all drains, sorted by server. This includes the drains of servers that no longer exist. */
  all(): DrainRecord[] {
    return this.#table
      .entries()
      .flatMap(({ name, value }) => toDrainRecord(parseDrainKey(name), value) ?? [])
  }

  find({ server, pool }: DrainTarget): DrainRecord | undefined {
    return toDrainRecord({ server, pool }, this.#table.get(toDrainKey({ server, pool }))?.value)
  }

  /** Returns the drains that apply to a server. */
  listForServer(server: NamedServer): DrainRecord[] {
    const names = listDrainRecordNames(server).filter(isServerName).sort()
    return names.flatMap(name =>
      [undefined, server.pool].flatMap(pool => this.find({ server: name, pool }) ?? []),
    )
  }

  writerOf(target: DrainTarget): string | undefined {
    return this.#table.get(toDrainKey(target))?.writer
  }

  /**
   * Returns the drain that applies to a host's replicas, which is either a drain of the whole host or a
   * drain of the host in `pool`.
   * @param pool Undefined for a service without a pool, such as a background worker.
   */
  findForHost(host: string, pool: string | undefined): DrainRecord | undefined {
    return this.all().find(drain => drain.server === host && (drain.pool ?? pool) === pool)
  }

  /**
   * Returns true if an operator drained this particular instance on this host, by `host:port` or
   * `ip:port`.
   */
  isInstanceDrained({ endpoint, instance }: ServiceStatus): boolean {
    if (endpoint === undefined) return false
    const { name, ip } = this.#serf.local()
    const names = [
      `${name}:${endpoint.port}`,
      formatAddress({ ip: instance?.ip ?? ip, port: endpoint.port }),
    ]
    return this.all().some(
      ({ server, pool }) => names.includes(server) && (pool ?? endpoint.pool) === endpoint.pool,
    )
  }

  /**
   * Stores a drain in the shared state.
   * @throws The errors that `Table.set` throws.
   */
  set({ server, pool, ...drain }: DrainRecord): Promise<void> {
    return this.#table.set(toDrainKey({ server, pool }), drain)
  }

  delete(target: DrainTarget): Promise<void> {
    return this.#table.delete(toDrainKey(target))
  }

  /**
   * Calls the listener whenever drains begin or end.
   * @returns A function that removes the listener.
   */
  onChange(listener: (changes: readonly DrainChange[]) => void): () => void {
    return this.#table.onChange(changes =>
      listener(
        changes.flatMap(({ name, before, after, writer }) => {
          const target = parseDrainKey(name)
          if (target === undefined) return []
          return {
            target,
            before: toDrainRecord(target, before),
            after: toDrainRecord(target, after),
            writer,
          }
        }),
      ),
    )
  }
}

/** Returns a drain's key in the table: `web-2` for a drain in all pools, `web-2/web` for pool `web`. */
export function toDrainKey({ server, pool }: DrainTarget): string {
  return pool === undefined ? server : `${server}/${pool}`
}

function parseDrainKey(name: string): DrainTarget | undefined {
  const [server, pool, ...rest] = name.split('/')
  const isValid = isServerName(server) && (pool === undefined || isPoolName(pool)) && rest.length === 0
  return isValid ? { server, pool } : undefined
}

function toDrainRecord(
  target: DrainTarget | undefined,
  drain: StoredDrain | undefined,
): DrainRecord | undefined {
  return target && drain && { server: target.server, pool: target.pool, ...drain }
}
