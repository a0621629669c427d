import { groupBy, sumOf } from '../../../base/tools/index.ts'
import { isBusy, poolOf, type Traffic } from '../../pool/index.ts'
import { HIGH_MAXCONN } from '../config/config.ts'
import type { PoolSettings } from '../config/schema.ts'
import { nameIn, type Structure } from '../file/config-structure.ts'
import type { RuntimeCommand } from '../runtime/commands.ts'

/** The traffic of one address in all backends of its pool, since the last sample. */
export interface ServerTraffic extends Traffic {
  readonly pool: string
  /** `ip:port` */
  readonly address: string
  readonly retries: number
  readonly clientAborts: number
  /** How often failed checks or connections have taken the server out. */
  readonly downs: number
  /**
   * The server's counters, with one entry for each HAProxy backend that contains the server. `open`
   * counts all sessions. It includes `long` (tunnels and streams) and `uploads`, which do not wait for
   * a response.
   */
  readonly backends: readonly {
    readonly backend: string
    readonly server: string
    readonly open: number
    readonly long: number
    readonly uploads: number
    readonly maxconn?: number | undefined
    readonly isCheckLate?: boolean
  }[]
}

/** The traffic of a balancer in the last `spanMs`. Servers that are left out were idle. */
export interface ConnectionSample {
  readonly spanMs: number
  readonly servers: readonly ServerTraffic[]
  /** Maps each pool to the number of requests that now wait for a free server, and of all open ones. */
  readonly pools: ReadonlyMap<string, { readonly queued: number; readonly open?: number }>
}

/** Counts a server's sessions that probably need no worker of the application, such as WebSockets. */
interface Unworked {
  readonly count: number
  /** How many more such sessions are expected before the next sample. */
  readonly expected: number
}

/** The temporary connection limit (`slots`) of a server whose listen backlog has overflowed. */
interface Overflow {
  readonly slots: number
  /**
   * The server's rate of responses, per second, at the last raise of the limit. The next raise needs a
   * higher rate.
   */
  readonly bestRate: number
  readonly ageMs: number
  /** The time for which the pool's queue has been empty. */
  readonly calmMs: number
}

type LimitSettings = Pick<PoolSettings, 'mode' | 'max_connections'>

/** The number of failed connections that takes a server out (`error-limit`). */
const LATE_CONNECTIONS_MIN = 3
/** The minimum number of client aborts in one sample that switches a pool's queue to LIFO. */
const ABORTS_MIN = 3
/** The limit of an `Overflow` is lifted when the pool's queue has been empty for this long. */
const OVERFLOW_CALM_MS = 10_000
/** The limit of an `Overflow` is lifted after this time at the latest, because it may be outdated. */
const OVERFLOW_MS_MAX = 120_000

/**
 * Sets each server's `maxconn` to the number of requests that the server can work on at once. Further
 * requests wait in HAProxy's queue. There a new server can take them, and they are dropped if their
 * visitor leaves.
 *
 * `maxconn` also counts sessions that need no worker, such as WebSockets. So their number is added to
 * the limit, each second. Each balancer uses the whole limit. If the limit were divided, one balancer
 * could not use the capacity that another balancer leaves idle.
 *
 * A server without a configured limit gets a limit only when its listen backlog overflows. The kernel
 * then drops new connections. Without a limit, HAProxy would mark this server as down, and then the
 * other servers.
 *
 * If the wait in the queue is longer than the visitors' patience, each visitor leaves just when his
 * request is served. The servers then work for nobody. Each abort also makes HAProxy send another
 * request to a server that is still busy. So such a queue serves the newest request first, until it is
 * empty. This is "adaptive LIFO" (Maurer, Fail at Scale, 2015).
 */
export class ConnectionLimits {
  /** Maps a pool to the `concurrency` of its service. */
  concurrencies: ReadonlyMap<string, number> = new Map()
  /** The pools whose queue must serve the newest request first. */
  lifoPools: readonly string[] = []
  /** The sessions that need no worker, by `backend/server`. */
  #unworked = new Map<string, Unworked>()
  #overflows = new Map<string, Overflow>()
  /** The limits that were sent to the worker with `#workerPid`. */
  readonly #sent = new Map<string, number>()
  #workerPid: number | undefined

  /** Recalculates the limits from a sample of the traffic. @returns true if a limit may have changed */
  sample(
    { spanMs, servers, pools }: ConnectionSample,
    settings: Readonly<Record<string, LimitSettings>>,
  ): boolean {
    const [unworked, overflows] = [this.#unworked, this.#overflows]
    this.#unworked = new Map()
    this.#overflows = new Map()
    const sentBefore = this.#sent.size
    for (const traffic of servers) {
      const { pool, backends } = traffic
      if (settings[pool]?.mode !== 'http') continue
      const queued = pools.get(pool)?.queued ?? 0
      for (const { backend, server, open, long, uploads, maxconn = HIGH_MAXCONN } of backends) {
        const key = `${backend}/${server}`
        // A former agent may have left a limit.
        if (maxconn < HIGH_MAXCONN && !this.#sent.has(key)) this.#sent.set(key, maxconn)
        const overflow = overflowAfter(overflows.get(key), traffic, queued, spanMs)
        if (overflow !== undefined) this.#overflows.set(key, overflow)
        if (this.#slotsOf(key, settings[pool]) === undefined) continue
        const count = Math.min(open, long + uploads)
        const growth = Math.max(0, count - (unworked.get(key)?.count ?? 0))
        // If no session has a worker, those that wait are probably like them.
        const isBlocked = count >= (this.#sent.get(key) ?? Number.POSITIVE_INFINITY)
        this.#unworked.set(key, { count, expected: growth + (isBlocked ? queued : 0) })
      }
    }
    this.lifoPools = [...groupBy(servers, ({ pool }) => pool)].flatMap(([pool, all]) => {
      const isDeserted = sumOf(all, 'clientAborts') >= Math.max(ABORTS_MIN, sumOf(all, 'responses'))
      const hasQueue = (pools.get(pool)?.queued ?? 0) > 0
      return hasQueue && (isDeserted || this.lifoPools.includes(pool)) ? pool : []
    })
    const hasUnworked = [...this.#unworked.values()].some(({ count }) => count > 0)
    return hasUnworked || this.#overflows.size > 0 || this.#sent.size > sentBefore
  }

  /**
   * Returns the `maxconn` commands that HAProxy still needs, and records them as sent. Free slots get a
   * limit, too. Otherwise a new server in such a slot would take the whole queue at once.
   * @param loaded the configuration that HAProxy's worker has loaded
   */
  commands(
    workerPid: number | undefined,
    loaded: Structure,
    settings: Readonly<Record<string, LimitSettings>>,
  ): RuntimeCommand[] {
    if (workerPid !== (this.#workerPid ?? workerPid)) this.forgetSent()
    this.#workerPid = workerPid
    const isAnyLimited = Object.entries(settings).some(entry => this.#slotsOf(...entry) !== undefined)
    if (!isAnyLimited && this.#sent.size + this.#overflows.size === 0) return []
    const commands: RuntimeCommand[] = []
    for (const server of serversToLimit(loaded, settings)) {
      const slots = this.#slotsOf(server, settings[poolOf(server)])
      if (slots === undefined && !this.#sent.has(server)) continue
      const { count = 0, expected = 0 } = this.#unworked.get(server) ?? {}
      const to = Math.min(HIGH_MAXCONN, (slots ?? HIGH_MAXCONN) + count + expected)
      if (this.#sent.get(server) !== to) commands.push({ kind: 'maxconn', server, to })
      this.#sent.set(server, to)
    }
    return commands
  }

  /**
   * Forgets which limits were sent, so that they are sent again. Call it if the commands have failed.
   */
  forgetSent(): void {
    this.#sent.clear()
  }

  /**
   * Returns how many requests a server may work on at once.
   * @param name a pool, or `backend/server`
   * @returns undefined if Muster sets no limit, so the limit in HAProxy's file applies. Muster never
   * sets a limit in mode tcp, where HAProxy sees only connections
   */
  #slotsOf(name: string, settings: LimitSettings | undefined): number | undefined {
    if (settings?.mode !== 'http' || (settings.max_connections ?? 0) > HIGH_MAXCONN) return undefined
    const declared = settings.max_connections ?? this.concurrencies.get(poolOf(name))
    const found = this.#overflows.get(name)?.slots
    return found === undefined ? declared : Math.min(found, declared ?? found)
  }
}

/**
 * Returns `health up` commands for servers whose last check has timed out, but that still answer
 * visitors. Such a server is only busy. A check needs a new connection, which can wait in a full listen
 * backlog for longer than any timeout. Meanwhile the server still serves its open connections.
 */
export function lateCheckCommands({ servers }: ConnectionSample): RuntimeCommand[] {
  return servers
    .flatMap(({ responses, errors, backends }) => (responses > errors ? backends : []))
    .filter(({ isCheckLate }) => isCheckLate)
    .map(({ backend, server }) => ({ kind: 'health-up', server: `${backend}/${server}` }))
}

/**
 * Lists the servers whose `maxconn` Muster sets, as `backend/server`. Skips backends in which the user
 * has set a `maxconn`. Also skips backends without `timeout queue`, because their queued requests would
 * already fail after `timeout connect`.
 */
export function serversToLimit(
  loaded: Structure,
  settings: Readonly<Record<string, LimitSettings>>,
): string[] {
  let defaults: readonly string[] = []
  return loaded.flatMap(({ title, lines: ownLines, servers: all }) => {
    if (title.startsWith('defaults')) defaults = ownLines
    const lines = [...defaults, ...ownLines]
    const servers = all.filter(({ name }) => name !== 'muster_queue')
    const declared = settings[poolOf(nameIn(title))]?.max_connections
    const isOwn = (limit: number) => limit !== declared && limit !== HIGH_MAXCONN
    const hasOwnLimit =
      servers.some(({ maxconn }) => maxconn !== undefined) ||
      lines.some(line =>
        isOwn(Number(/^default-server.* maxconn (\d+)/.exec(line)?.[1] ?? HIGH_MAXCONN)),
      )
    const canQueue = lines.some(line => line.startsWith('timeout queue '))
    return canQueue && !hasOwnLimit ? servers.map(({ key }) => key) : []
  })
}

/**
 * Returns a server's temporary connection limit after a sample. Undefined if the server needs none.
 *
 * A busy server gets this limit if it still answers, but failed connections have taken it out of
 * traffic. That is the sign of a full listen backlog. The first limit is only an estimate. So the limit
 * rises while requests wait in the queue, as long as each raise brings more responses.
 */
function overflowAfter(
  before: Overflow | undefined,
  traffic: ServerTraffic,
  queued: number,
  spanMs: number,
): Overflow | undefined {
  const { downs, retries, responses, meanMs } = traffic
  if (downs > 0 && retries >= LATE_CONNECTIONS_MIN && isBusy(traffic)) {
    const working = (responses * meanMs) / spanMs // Little's law
    const slots = Math.min(1.5 * working + 2, 0.75 * (before?.slots ?? Number.POSITIVE_INFINITY))
    return { slots: Math.ceil(slots), bestRate: before?.bestRate ?? 0, ageMs: 0, calmMs: 0 }
  }
  if (before === undefined) return undefined
  const [ageMs, calmMs] = [before.ageMs + spanMs, queued > 0 ? 0 : before.calmMs + spanMs]
  if (calmMs >= OVERFLOW_CALM_MS || ageMs >= OVERFLOW_MS_MAX) return undefined
  const rate = (responses * 1_000) / spanMs
  // Without any response, long polls may hold all slots.
  const mayRise = queued > 0 && (rate === 0 || rate > 1.1 * before.bestRate)
  const next = mayRise && { slots: Math.ceil(1.25 * before.slots), bestRate: rate }
  return { ...before, ...next, ageMs, calmMs }
}
