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
  /** The entries of this server in HAProxy's backends. `long` and `uploads` are the parts of `open` that wait for no answer. */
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
  /** `queued`: the requests that wait for a free server now. */
  readonly pools: ReadonlyMap<string, { readonly queued: number }>
}

/** The sessions of a server in HAProxy that probably keep none of the application's workers. */
interface Unworked {
  readonly count: number
  /** Room for those that come until the next sample. */
  readonly expected: number
}

/** The limit of a server whose backlog of connections has overflowed. */
interface Overflow {
  readonly slots: number
  /** The most answers a second under this limit. */
  readonly bestRate: number
  readonly ageMs: number
  /** The time for which no request has waited. */
  readonly calmMs: number
}

type LimitSettings = Pick<PoolSettings, 'mode' | 'max_connections'>

/** The number of failed connections that takes a server out (`error-limit`). */
const LATE_CONNECTIONS_MIN = 3
/** Fewer visitors who leave in a sample say nothing about the queue. */
const ABORTS_MIN = 3
/** An overflow ends when no request has waited for this long. */
const OVERFLOW_CALM_MS = 10_000
/** An overflow also ends after this time, because its limit may be outdated. */
const OVERFLOW_MS_MAX = 120_000

/**
 * Sets each server's `maxconn` to the requests that it can work on at once. So the others wait in HAProxy, where a
 * new server can take them, and where they are dropped if their visitor leaves.
 *
 * HAProxy also counts sessions that need no worker. So the limit rises with them, each second. Each balancer has the
 * whole limit: with a share, one balancer could not use the slots that the other leaves idle.
 *
 * A server without slots has no limit, until its backlog of connections overflows. The kernel then drops new ones,
 * so HAProxy would take the server for dead, and the others after it.
 *
 * If a request waits in the queue for longer than visitors do, each of them leaves just when his turn has come. The servers then
 * work for nobody, and each abort frees a slot that is still busy. So such a queue serves the newest request first,
 * until it is empty. This is "adaptive LIFO" (Maurer, Fail at Scale, 2015).
 */
export class ConnectionLimits {
  /** Maps a pool to the `concurrency` of its service. */
  concurrencies: ReadonlyMap<string, number> = new Map()
  /** The pools whose queue must serve the newest request first. */
  lifoPools: readonly string[] = []
  /** By `backend/server`. */
  #unworked = new Map<string, Unworked>()
  #overflows = new Map<string, Overflow>()
  /** The limits that were sent to the worker with `#workerPid`. */
  readonly #sent = new Map<string, number>()
  #workerPid: number | undefined

  /** @returns true if a limit may have changed */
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
      const isDeserted = sumOf(all, 'clientAborts') >= Math.max(ABORTS_MIN, sumOf(all, 'answers'))
      const hasQueue = (pools.get(pool)?.queued ?? 0) > 0
      return hasQueue && (isDeserted || this.lifoPools.includes(pool)) ? pool : []
    })
    const hasUnworked = [...this.#unworked.values()].some(({ count }) => count > 0)
    return hasUnworked || this.#overflows.size > 0 || this.#sent.size > sentBefore
  }

  /**
   * Returns the commands for the limits that HAProxy does not have yet, and counts them as sent. Free slots get their
   * limit, too. Otherwise a new server would take the whole queue.
   * @param loaded the worker's file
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

  /** Call this if the commands have failed. */
  forgetSent(): void {
    this.#sent.clear()
  }

  /**
   * In mode tcp, a connection is all that HAProxy sees, so the limit in its file stays as it is.
   * @param name a pool, or `backend/server`
   */
  #slotsOf(name: string, settings: LimitSettings | undefined): number | undefined {
    if (settings?.mode !== 'http' || (settings.max_connections ?? 0) > HIGH_MAXCONN) return undefined
    const declared = settings.max_connections ?? this.concurrencies.get(poolOf(name))
    const found = this.#overflows.get(name)?.slots
    return found === undefined ? declared : Math.min(found, declared ?? found)
  }
}

/**
 * Returns the commands that make HAProxy forget a late check of a server that answers visitors. A check needs a new
 * connection, and can wait in a full backlog for longer than any timeout, while open connections are served.
 */
export function lateCheckCommands({ servers }: ConnectionSample): RuntimeCommand[] {
  return servers
    .flatMap(({ answers, errors, backends }) => (answers > errors ? backends : []))
    .filter(({ isCheckLate }) => isCheckLate)
    .map(({ backend, server }) => ({ kind: 'health-up', server: `${backend}/${server}` }))
}

/**
 * Lists the `backend/server` whose limits Muster sets. A backend keeps a `maxconn` of the user's own. Without
 * `timeout queue` it gets none, because its requests could wait only for `timeout connect`.
 */
function serversToLimit(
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
 * A busy server that failed connections have taken out, although it answers, has a full backlog. Its first limit is
 * an estimate. So it rises while requests wait, as long as that brings more answers.
 */
function overflowAfter(
  before: Overflow | undefined,
  traffic: ServerTraffic,
  queued: number,
  spanMs: number,
): Overflow | undefined {
  const { downs, retries, answers, meanMs } = traffic
  if (downs > 0 && retries >= LATE_CONNECTIONS_MIN && isBusy(traffic)) {
    const working = (answers * meanMs) / spanMs // Little's law
    const slots = Math.min(1.5 * working + 2, 0.75 * (before?.slots ?? Number.POSITIVE_INFINITY))
    return { slots: Math.ceil(slots), bestRate: before?.bestRate ?? 0, ageMs: 0, calmMs: 0 }
  }
  if (before === undefined) return undefined
  const [ageMs, calmMs] = [before.ageMs + spanMs, queued > 0 ? 0 : before.calmMs + spanMs]
  if (calmMs >= OVERFLOW_CALM_MS || ageMs >= OVERFLOW_MS_MAX) return undefined
  const rate = (answers * 1_000) / spanMs
  // Without any answer, long polls may hold all slots.
  const mayRise = queued > 0 && (rate === 0 || rate > 1.1 * before.bestRate)
  const next = mayRise && { slots: Math.ceil(1.25 * before.slots), bestRate: rate }
  return { ...before, ...next, ageMs, calmMs }
}
