import { sumOf } from '../../../base/tools/index.ts'
import { isBusy, poolOf, type Traffic } from '../../pool/index.ts'
import { HIGH_MAXCONN } from '../config/config.ts'
import type { PoolSettings } from '../config/schema.ts'
import { sectionName, type ConfigStructure } from '../file/config-structure.ts'
import type { RuntimeCommand } from '../runtime/commands.ts'

/** The traffic to one address in all backends of its pool, since the last sample. */
export interface ServerTraffic extends Traffic {
  readonly pool: string
  /** `ip:port` */
  readonly address: string
  readonly retries: number
  readonly clientAborts: number
  /** How many times failed health checks or failed connections took the server out of rotation. */
  readonly downs: number
  /**
   * The server's counters, with one entry for each HAProxy backend that contains the server. `open`
   * counts all sessions. This includes two kinds that aren't waiting for a response: tunnels and
   * streams (`long`), and `uploads`.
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

/** A load balancer's traffic during the last `spanMs`. Servers that are not listed were idle. */
export interface ConnectionSample {
  readonly spanMs: number
  readonly servers: readonly ServerTraffic[]
  /**
   * Maps each pool to the number of requests that are waiting for a free server (`queued`), and the
   * total number of open requests (`open`).
   */
  readonly pools: ReadonlyMap<string, { readonly queued: number; readonly open?: number }>
}

/**
 * Counts a server's sessions that probably don't occupy one of the application's workers, such as
 * WebSockets.
 */
interface WorkerlessSessions {
  readonly count: number
  /** How many more such sessions are expected before the next sample. */
  readonly expected: number
}

/** The temporary connection limit (`slots`) of a server whose listen backlog has overflowed. */
interface Overflow {
  readonly slots: number
  /**
   * The server's responses per second when the limit was last raised. The limit is only raised again if
   * the rate increases.
   */
  readonly bestRate: number
  readonly ageMs: number
  /** How long the pool's queue has been empty. */
  readonly calmMs: number
}

type LimitSettings = Pick<PoolSettings, 'mode' | 'max_connections'>

/** The number of failed connections that takes a server out of rotation (HAProxy's `error-limit`). */
const FAILED_CONNECTIONS_MIN = 3
/** The minimum number of client aborts in one sample that switches a pool's queue to LIFO. */
const ABORTS_MIN = 3
/** A temporary limit (`Overflow`) is lifted once the pool's queue has been empty for this long. */
const OVERFLOW_CALM_MS = 10_000
/** A temporary limit (`Overflow`) is always lifted after this long, because it may be out of date. */
const OVERFLOW_MS_MAX = 120_000

/**
 * Sets each server's `maxconn` to the number of requests that the server can process at once.
 * Additional requests wait in HAProxy's queue, where a new server can take them, and where they are
 * dropped if the client disconnects.
 *
 * `maxconn` also counts sessions that don't need a worker, such as WebSockets, so their number is added
 * to the limit every second. Each load balancer uses the whole limit, because if it were divided, one
 * load balancer couldn't use the capacity that another leaves idle.
 *
 * A server without a configured limit only gets one when its listen backlog overflows, which makes the
 * kernel drop new connections. Without a limit, HAProxy would mark this server as down, followed by the
 * other servers.
 *
 * If requests wait in the queue for longer than users are willing to wait, each user gives up just as
 * their request is being served, so the servers' work is wasted. Each abort also makes HAProxy send
 * another request to a server that is still busy. Such a queue therefore serves the newest request
 * first, until it is empty. This is "adaptive LIFO" (Maurer, Fail at Scale, 2015).
 */
export class ConnectionLimits {
  /** Maps a pool to the `concurrency` of its service. */
  concurrencies: ReadonlyMap<string, number> = new Map()
  /** The pools whose queue must serve the newest request first. */
  lifoPools: readonly string[] = []
  /**
   * The sessions that don't occupy one of the server's own workers, such as WebSockets, by
   * `backend/server`.
   */
  #workerless = new Map<string, WorkerlessSessions>()
  #overflows = new Map<string, Overflow>()
  /** The limits that were sent to the HAProxy worker process identified by `#workerPid`. */
  readonly #sent = new Map<string, number>()
  #workerPid: number | undefined

  /**
   * Recalculates the limits from a sample of the traffic.
   * @returns True if a limit may have changed.
   */
  addSample(
    { spanMs, servers, pools }: ConnectionSample,
    settings: Readonly<Record<string, LimitSettings>>,
  ): boolean {
    const workerless = this.#workerless
    const overflows = this.#overflows
    this.#workerless = new Map()
    this.#overflows = new Map()
    const sentBefore = this.#sent.size
    for (const traffic of servers) {
      const { pool, backends } = traffic
      if (settings[pool]?.mode !== 'http') continue
      const queued = pools.get(pool)?.queued ?? 0
      for (const { backend, server, open, long, uploads, maxconn = HIGH_MAXCONN } of backends) {
        const key = `${backend}/${server}`
        // HAProxy may still have a limit that the previous agent set. Record such a limit as if this
        // agent had sent it, so that this agent updates or lifts it.
        if (maxconn < HIGH_MAXCONN && !this.#sent.has(key)) this.#sent.set(key, maxconn)
        const overflow = updateOverflowLimit(overflows.get(key), traffic, queued, spanMs)
        if (overflow !== undefined) this.#overflows.set(key, overflow)
        if (this.#computeLimit(key, settings[pool]) === undefined) continue
        const count = Math.min(open, long + uploads)
        const growth = Math.max(0, count - (workerless.get(key)?.count ?? 0))
        // Some sessions, such as WebSockets, don't occupy one of the application's workers. If they use
        // up the whole connection limit, assume that the queued requests will become such sessions too.
        const isBlocked = count >= (this.#sent.get(key) ?? Number.POSITIVE_INFINITY)
        this.#workerless.set(key, { count, expected: growth + (isBlocked ? queued : 0) })
      }
    }
    this.lifoPools = [...Map.groupBy(servers, ({ pool }) => pool)].flatMap(([pool, all]) => {
      const areClientsGivingUp =
        sumOf(all, 'clientAborts') >= Math.max(ABORTS_MIN, sumOf(all, 'responses'))
      const hasQueue = (pools.get(pool)?.queued ?? 0) > 0
      return hasQueue && (areClientsGivingUp || this.lifoPools.includes(pool)) ? pool : []
    })
    const hasWorkerless = [...this.#workerless.values()].some(({ count }) => count > 0)
    return hasWorkerless || this.#overflows.size > 0 || this.#sent.size > sentBefore
  }

  /**
   * Returns the `maxconn` commands that HAProxy still needs, and records them as sent. Free slots also
   * get a limit, because a new server in such a slot would otherwise receive the whole queue at once.
   * @param loaded The configuration that HAProxy's worker has loaded.
   */
  takePendingCommands(
    workerPid: number | undefined,
    loaded: ConfigStructure,
    settings: Readonly<Record<string, LimitSettings>>,
  ): RuntimeCommand[] {
    if (workerPid !== (this.#workerPid ?? workerPid)) this.forgetSent()
    this.#workerPid = workerPid
    const isAnyLimited = Object.entries(settings).some(
      entry => this.#computeLimit(...entry) !== undefined,
    )
    if (!isAnyLimited && this.#sent.size + this.#overflows.size === 0) return []
    const commands: RuntimeCommand[] = []
    for (const server of serversToLimit(loaded, settings)) {
      const slots = this.#computeLimit(server, settings[poolOf(server)])
      if (slots === undefined && !this.#sent.has(server)) continue
      const { count = 0, expected = 0 } = this.#workerless.get(server) ?? {}
      const to = Math.min(HIGH_MAXCONN, (slots ?? HIGH_MAXCONN) + count + expected)
      if (this.#sent.get(server) !== to) commands.push({ kind: 'maxconn', server, to })
      this.#sent.set(server, to)
    }
    return commands
  }

  /** Forgets which limits were sent, so that they are sent again. Call this if the commands failed. */
  forgetSent(): void {
    this.#sent.clear()
  }

  /**
   * Returns how many requests a server may process at once.
   * @param name A pool, or `backend/server`.
   * @returns Undefined if Muster sets no limit, in which case the limit in HAProxy's configuration file
   *   applies. Muster never sets a limit in TCP mode, where HAProxy only sees connections.
   */
  #computeLimit(name: string, settings: LimitSettings | undefined): number | undefined {
    if (settings?.mode !== 'http' || (settings.max_connections ?? 0) > HIGH_MAXCONN) return undefined
    const declared = settings.max_connections ?? this.concurrencies.get(poolOf(name))
    const overflowLimit = this.#overflows.get(name)?.slots
    return overflowLimit === undefined ? declared : Math.min(overflowLimit, declared ?? overflowLimit)
  }
}

/**
 * Returns `health up` commands for servers whose last health check timed out, but that still respond to
 * clients. Such a server is only busy: a health check needs a new connection, which can wait in a full
 * listen backlog for longer than any timeout, while the server keeps serving its open connections.
 */
export function commandsToKeepBusyServersUp({ servers }: ConnectionSample): RuntimeCommand[] {
  return servers
    .flatMap(({ responses, errors, backends }) => (responses > errors ? backends : []))
    .filter(({ isCheckLate }) => isCheckLate)
    .map(({ backend, server }) => ({ kind: 'health-up', server: `${backend}/${server}` }))
}

/**
 * Lists the servers whose `maxconn` Muster sets, as `backend/server`. Skips backends in which the user
 * set a `maxconn`. Also skips backends without `timeout queue`, because their queued requests would
 * fail as soon as `timeout connect` expires.
 */
export function serversToLimit(
  loaded: ConfigStructure,
  settings: Readonly<Record<string, LimitSettings>>,
): string[] {
  let defaults: readonly string[] = []
  return loaded.flatMap(({ title, lines: ownLines, servers: all }) => {
    if (title.startsWith('defaults')) defaults = ownLines
    const lines = [...defaults, ...ownLines]
    const servers = all.filter(({ name }) => name !== 'muster_queue')
    const declared = settings[poolOf(sectionName(title))]?.max_connections
    const isSetByUser = (limit: number) => limit !== declared && limit !== HIGH_MAXCONN
    const hasUserLimit =
      servers.some(({ maxconn }) => maxconn !== undefined) ||
      lines.some(line =>
        isSetByUser(Number(/^default-server.* maxconn (\d+)/.exec(line)?.[1] ?? HIGH_MAXCONN)),
      )
    const canQueue = lines.some(line => line.startsWith('timeout queue '))
    return canQueue && !hasUserLimit ? servers.map(({ key }) => key) : []
  })
}

/**
 * Returns a server's temporary connection limit after a sample, or undefined if the server doesn't need
 * one.
 *
 * A server gets this limit when its listen backlog seems to be full. The sign of a full backlog is that
 * failed connections took a busy server out of rotation, although the server still sends responses. The
 * first limit is only an estimate, so it is raised while requests are queued, as long as each increase
 * produces more responses.
 */
function updateOverflowLimit(
  before: Overflow | undefined,
  traffic: ServerTraffic,
  queued: number,
  spanMs: number,
): Overflow | undefined {
  const { downs, retries, responses, meanMs } = traffic
  if (downs > 0 && retries >= FAILED_CONNECTIONS_MIN && isBusy(traffic)) {
    const working = (responses * meanMs) / spanMs // the mean number of requests in progress (Little's law)
    const slots = Math.min(1.5 * working + 2, 0.75 * (before?.slots ?? Number.POSITIVE_INFINITY))
    return { slots: Math.ceil(slots), bestRate: before?.bestRate ?? 0, ageMs: 0, calmMs: 0 }
  }
  if (before === undefined) return undefined
  const ageMs = before.ageMs + spanMs
  const calmMs = queued > 0 ? 0 : before.calmMs + spanMs
  if (calmMs >= OVERFLOW_CALM_MS || ageMs >= OVERFLOW_MS_MAX) return undefined
  const rate = (responses * 1_000) / spanMs
  // Also raise the limit if there were no responses at all, because long-polling requests may be using
  // all the connections that the limit (`slots`) allows.
  const mayRise = queued > 0 && (rate === 0 || rate > 1.1 * before.bestRate)
  const next = mayRise && { slots: Math.ceil(1.25 * before.slots), bestRate: rate }
  return { ...before, ...next, ageMs, calmMs }
}
