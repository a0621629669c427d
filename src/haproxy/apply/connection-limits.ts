import { groupBy } from '../../base/index.ts'
import { poolOf, type Traffic } from '../../pool/index.ts'
import { HIGH_MAXCONN } from '../config/config.ts'
import type { PoolSettings } from '../config/schema.ts'
import type { Command } from '../runtime/commands.ts'

/** The traffic of one address in all backends of its pool, since the last sample. */
export interface ServerTraffic extends Traffic {
  readonly pool: string
  /** `ip:port` */
  readonly address: string
  readonly retries: number
  /** Its servers in HAProxy. `long`: the part of `open` that waits for no answer, such as WebSockets and downloads. */
  readonly backends: readonly {
    readonly backend: string
    readonly server: string
    readonly requests: number
    readonly open: number
    readonly long: number
  }[]
}

/** The traffic of a balancer in the last `spanMs`. Servers that are left out were idle. */
export interface TrafficSample {
  readonly spanMs: number
  readonly servers: readonly ServerTraffic[]
  /** `queued`: the requests that wait for a free server now. */
  readonly pools: ReadonlyMap<string, { readonly queued: number }>
}

/** The sessions of a server in HAProxy that probably keep none of the application's workers. */
interface Unworked {
  readonly long: number
  /** Sessions that were found blocking all slots, such as slow uploads. */
  readonly stuck: number
  /** The time for which the server has been full, and has begun no request. */
  readonly fullMs: number
  /** Waiting requests that are let in at once, because all sessions are long. */
  readonly admitted: number
}

type LimitSettings = Pick<PoolSettings, 'mode' | 'max_connections'>

/**
 * Sets each server's `maxconn` to the requests that it can work on at once. So the others wait in HAProxy, where a
 * new server can take them, and where they are dropped if their visitor leaves.
 *
 * HAProxy also counts sessions that need no worker. So the limit rises with them, each second. Each balancer has the
 * whole limit: with a share, one balancer could not use the slots that the other leaves idle.
 */
export class ConnectionLimits {
  /** Maps a pool to the `concurrency` of its service. */
  concurrencies: ReadonlyMap<string, number> = new Map()
  /** By `backend/server`. */
  #unworked = new Map<string, Unworked>()
  /** The limits that were sent to the worker with `#workerPid`. */
  readonly #sent = new Map<string, number>()
  #workerPid: number | undefined

  /** @returns true if a limit may have changed */
  sample(
    { spanMs, servers, pools }: TrafficSample,
    settings: Readonly<Record<string, LimitSettings>>,
  ): boolean {
    const before = this.#unworked
    this.#unworked = new Map()
    for (const { pool, meanMs, backends } of servers) {
      if (this.#slotsOf(pool, settings[pool]) === undefined) continue
      const queued = pools.get(pool)?.queued ?? 0
      for (const { backend, server, requests, open, long } of backends) {
        const key = `${backend}/${server}`
        const last = before.get(key)
        const isFull = queued > 0 && open >= (this.#sent.get(key) ?? Number.POSITIVE_INFINITY)
        const fullMs = isFull && requests === 0 ? (last?.fullMs ?? 0) + spanMs : 0
        // An operator's own `max_connections` also holds for requests that take long.
        const isStuck = fullMs > 2 * meanMs && settings[pool]?.max_connections === null
        const stuck = isStuck ? open : Math.min(open, last?.stuck ?? 0)
        this.#unworked.set(key, { long, stuck, fullMs, admitted: isFull && long >= open ? queued : 0 })
      }
    }
    return [...this.#unworked.values()].some(({ long, stuck }) => long + stuck > 0)
  }

  /**
   * Returns the commands for the limits that HAProxy does not have yet, and counts them as sent. Free slots get their
   * limit, too. Otherwise a new server would take the whole queue.
   * @param servers all `backend/server` of the worker
   */
  commands(
    workerPid: number | undefined,
    servers: Iterable<string>,
    settings: Readonly<Record<string, LimitSettings>>,
  ): Command[] {
    if (workerPid !== this.#workerPid) this.forgetSent()
    this.#workerPid = workerPid
    const isAnyLimited = Object.entries(settings).some(entry => this.#slotsOf(...entry) !== undefined)
    if (!isAnyLimited && this.#sent.size === 0) return []
    const commands: Command[] = []
    for (const [pool, keys] of groupBy([...servers], poolOf)) {
      const slots = this.#slotsOf(pool, settings[pool])
      for (const server of keys) {
        if (server.endsWith('/door') || (slots === undefined && !this.#sent.has(server))) continue
        const { long = 0, stuck = 0, admitted = 0 } = this.#unworked.get(server) ?? {}
        // Twice, because more of them come until the next sample.
        const to = Math.min(
          HIGH_MAXCONN,
          (slots ?? HIGH_MAXCONN) + 2 * Math.max(long, stuck) + admitted,
        )
        if (this.#sent.get(server) !== to) commands.push({ kind: 'maxconn', server, to })
        this.#sent.set(server, to)
      }
    }
    return commands
  }

  /** Call this if the commands have failed. */
  forgetSent(): void {
    this.#sent.clear()
  }

  /** In mode tcp, a connection is all that HAProxy sees, so the limit in its file stays as it is. */
  #slotsOf(pool: string, settings: LimitSettings | undefined): number | undefined {
    if (settings?.mode !== 'http' || (settings.max_connections ?? 0) > HIGH_MAXCONN) return undefined
    return settings.max_connections ?? this.concurrencies.get(pool)
  }
}
