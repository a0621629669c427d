import { once } from 'node:events'
import { chmod, chown, rename, rm, stat, symlink } from 'node:fs/promises'
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import {
  canonicalIp,
  type Clock,
  ipToBytes,
  Listeners,
  type Log,
  messageOf,
  sleep,
  sumOf,
  type Timer,
} from '../../../base/tools/index.ts'
import {
  type BalancerConfig,
  queuePath,
  RETRYABLE_BYTES_MAX,
  socketPaths,
  speaksPlainHttp,
  type WorkerUser,
} from '../config/config.ts'
import { protectionsOf } from '../config/protections.ts'
import { forward, type ForwardLimits, HEADER_BYTES_MAX, WORKER_PID_HEADER } from './forward.ts'

/** A pool whose requests wait here while it has no server. */
export interface QueuedPool {
  readonly name: string
  /** The pool's routes and protections, as a text that a renaming keeps. Undefined if no route leads to the pool. */
  readonly routesKey?: string | undefined
  /** The unix socket of the pool's `backup` server in HAProxy. */
  readonly path: string
  /** The socket of HAProxy's tarpit, where requests wait between two agents. */
  readonly tarpitPath: string
  /** The socket's owner, if it is not the agent's user. */
  readonly owner: WorkerUser | undefined
  readonly waitMsMax: number
  /**
   * The time by which the queue must answer a request. It is a little less than HAProxy's
   * `timeout server`.
   */
  readonly responseMsMax: number
  readonly requestsMax: number
  /**
   * The timeouts for requests that the queue forwards itself. Undefined if it cannot forward requests,
   * because the servers need TLS, HTTP/2 or the PROXY protocol.
   */
  readonly forwardLimits: ForwardLimits | undefined
}

/** A busy agent can be this late. A server that starts on the same host is a usual cause. */
const BUSY_MS = 2_000

/** Returns the pools whose requests wait while there is no server. */
export function queuedPools(config: BalancerConfig): QueuedPool[] {
  return Object.entries(config.pools).flatMap(([name, pool]) => {
    const { hold, timeouts } = pool
    if (hold.time === 0) return []
    const forwardLimits = speaksPlainHttp(pool)
      ? { connectMs: timeouts.connect, responseMs: timeouts.server }
      : undefined
    const responseMsMax = Math.max(hold.time, timeouts.server - BUSY_MS)
    const limits = { waitMsMax: hold.time, responseMsMax, requestsMax: hold.requests, forwardLimits }
    const paths = { path: queuePath(config, name), tarpitPath: socketPaths(config).tarpit }
    return [
      { name, routesKey: routesKeyOf(name, config), ...paths, owner: config.workerUser, ...limits },
    ]
  })
}

function routesKeyOf(name: string, { frontends, pools, extra }: BalancerConfig): string | undefined {
  const routes = Object.entries(frontends).flatMap(([frontend, { routes, pool }]) =>
    [...routes, { pool }]
      .filter(route => route.pool === name)
      .map(route => ({ ...route, pool: '', frontend })),
  )
  const pool = pools[name]
  if (routes.length === 0 || pool === undefined) return undefined
  return JSON.stringify([routes, protectionsOf(pool).map(key => [key, pool[key]]), extra.pools[name]])
}

/** The pools with servers in traffic, as HAProxy's current worker reports them. */
export interface ServingPools {
  /**
   * HAProxy's current worker. If it is undefined, the queue cannot recognize requests from old workers.
   */
  readonly worker: { readonly pid: number; readonly ageMs: number } | undefined
  /** Maps each pool in traffic to the `ip:port`s of its servers. Unix sockets are left out. */
  readonly pools: ReadonlyMap<string, readonly string[]>
}

/** Asks HAProxy which of these pools have servers. If it throws, requests go on waiting. */
export type QueryServingPools = (pools: readonly string[]) => Promise<ServingPools>

interface RequestQueueDeps {
  readonly clock: Clock
  readonly log: Log
  readonly queryServingPools: QueryServingPools
}

/** The pause between two queries for a pool's servers in HAProxy, while requests wait. */
const POLL_MS = 25
/** Maximum number of requests released at once. More could overflow a server's listen queue. */
const BATCH = 200
/**
 * The memory limit for waiting requests. It fits 6,000 requests: ten seconds at 600 requests a second.
 */
const WAITING_BYTES_MAX = 96 * 2 ** 20
/**
 * The memory that is counted for each request besides its content. Node.js needs 14 KB (measured) for a
 * request and its connection.
 */
const OVERHEAD_BYTES = 16_384
/** Size of the kernel's queue for new connections. If it is full, HAProxy uses up a retry. */
const BACKLOG = 8_192
/**
 * For this long after a reload, a request without a worker's pid is assumed to come from an old worker.
 * Such requests can arrive late, because an old worker first tries its dead servers.
 */
const OLD_REQUESTS_MS = 15_000
/** The pause between attempts to forward a request grows by this time, up to a second. */
const BACKOFF_MS = 50
const SAFE_METHOD = /^(GET|HEAD|OPTIONS)$/

/** The state that the sockets of all pools share. */
interface Shared {
  /** The memory that requests use, from their arrival to their response. */
  bytes: number
  /** The pools in which an operator has drained all servers. Their requests do not wait. */
  stoppedPools: ReadonlySet<string>
  /** Pools whose first server is starting. Their requests wait longer than `waitMsMax`. */
  startingPools: ReadonlySet<string>
  readonly listeners: Map<string, Listener>
}

/** A request without a response. It waits, or is being forwarded. */
interface HeldRequest {
  readonly request: IncomingMessage
  readonly response: ServerResponse
  readonly sinceMs: number
  readonly untilMs: number
  /** The HAProxy worker that sent it, from `WORKER_PID_HEADER`. NaN if the header is missing. */
  readonly workerPid: number
  /** The visitor's address, from `X-Forwarded-For`. */
  readonly client: string
  readonly chunks: Buffer[]
  attempts: number
  /** The earliest time of the next attempt to forward the request, in ms of the clock. */
  notBeforeMs: number
  /** True if a server took the request and did not answer. The server may have executed it. */
  wasLost: boolean
}

/**
 * The request queue is the `backup` server of each pool in HAProxy. Requests wait here while the pool
 * has no other server. When another one is up, the request queue answers 425, and HAProxy sends the
 * request again. A request gets a 503 with `Retry-After` if it waits too long, if too many wait, or if
 * it is too large for HAProxy to retry.
 *
 * While a pool's first server is starting, a request can wait longer than `timeouts.server`. The request
 * gets a 425 just before that timeout, and HAProxy sends it here again. HAProxy's `retries` limit the
 * total wait, to 15 minutes by default.
 *
 * An old worker from before a reload does not know new servers. After a 425 it would only send the
 * request to the request queue again. So the request queue itself forwards such a request to a server of
 * the new worker. If that server cannot be reached, the request continues to wait. If the server closes
 * the connection without a response, a request with a safe method is retried once.
 *
 * In HAProxy's file, the queue of a pool is a server with the name `muster_queue`.
 */
export class RequestQueue {
  /** These listeners are called with the pool's name whenever a request begins to wait. */
  readonly waitListeners: Listeners<string>
  readonly #deps: RequestQueueDeps
  readonly #listeners = new Map<string, Listener>()
  readonly #shared: Shared = {
    bytes: 0,
    stoppedPools: new Set(),
    startingPools: new Set(),
    listeners: this.#listeners,
  }
  /** Defined while a poll is planned or running. */
  #timer: Timer | undefined
  #isStopped = false

  constructor(deps: RequestQueueDeps) {
    this.#deps = deps
    this.waitListeners = new Listeners('waiting requests', deps.log)
  }

  countWaiting(): number {
    return sumOf([...this.#listeners.values()], ({ waiting }) => waiting.size)
  }

  /** Counts the requests that wait `now`, and those that have `ever` waited since the pool's socket was opened. */
  countsByPool(): Map<string, { readonly now: number; readonly ever: number }> {
    const counts = new Map<string, { readonly now: number; readonly ever: number }>()
    for (const { pool, waiting, waitedCount } of this.#listeners.values())
      if (waitedCount + waiting.size > 0)
        counts.set(pool.name, { now: waiting.size, ever: waitedCount })
    return counts
  }

  /** Answers the requests of these pools with 503 at once, because no server is expected soon. */
  setStoppedPools(pools: ReadonlySet<string>): void {
    this.#shared.stoppedPools = pools
  }

  /** Lets the requests of these pools wait longer than `hold.time`, because a server is starting. */
  setStartingPools(pools: ReadonlySet<string>): void {
    this.#shared.startingPools = pools
  }

  isStarting(pool: string): boolean {
    return this.#shared.startingPools.has(pool)
  }

  /** Opens these pools' sockets, and closes all others. Logs an error if one does not open. */
  async setPools(pools: readonly QueuedPool[]): Promise<void> {
    const paths = new Set(pools.map(({ path }) => path))
    const removed = [...this.#listeners].filter(([path]) => !paths.has(path))
    for (const [path] of removed) this.#listeners.delete(path)
    await Promise.all(removed.map(([, listener]) => listener.close()))
    for (const pool of pools) await this.#open(pool)
  }

  /** Sends waiting requests back to HAProxy. If HAProxy runs on, they wait in its tarpit for the next agent. */
  async stop(): Promise<void> {
    this.#isStopped = true
    this.#timer?.cancel()
    for (const listener of this.#listeners.values())
      await listener.linkToTarpit().catch((failure: unknown) => {
        const fields = { pool: listener.pool.name, error: messageOf(failure) }
        this.#deps.log.warn(
          fields,
          'request queueing is unavailable for this pool until the agent restarts',
        )
      })
    await this.setPools([])
  }

  async #open(pool: QueuedPool): Promise<void> {
    const existing = this.#listeners.get(pool.path)
    if (existing !== undefined) {
      existing.formerRoutesKey = existing.pool.routesKey ?? existing.formerRoutesKey
      existing.pool = pool
      return
    }
    try {
      const listener = await Listener.open(pool, this.#deps.clock, this.#shared, () => {
        this.#schedulePoll()
        this.waitListeners.notify(pool.name)
      })
      this.#listeners.set(pool.path, listener)
    } catch (failure) {
      const fields = { pool: pool.name, path: pool.path, error: messageOf(failure) }
      this.#deps.log.error(
        fields,
        'cannot create the socket that queues requests while this pool has no server',
      )
    }
  }

  #schedulePoll(): void {
    if (this.#timer !== undefined || this.#isStopped) return
    this.#timer = this.#deps.clock.after(POLL_MS, () => {
      void this.#poll().then(() => {
        this.#timer = undefined
        if (this.countWaiting() > 0) this.#schedulePoll()
      })
    })
  }

  async #poll(): Promise<void> {
    const { clock, log, queryServingPools } = this.#deps
    const busy = [...this.#listeners.values()].filter(({ waiting }) => waiting.size > 0)
    const serving = await queryServingPools([...new Set(busy.map(({ target }) => target.name))]).catch(
      (failure: unknown) => {
        log.debug({ error: messageOf(failure) }, 'HAProxy did not report which pools have servers')
        return undefined
      },
    )
    for (const listener of busy) {
      if (serving !== undefined) listener.release(serving)
      listener.answerExpired(clock.nowMs())
    }
  }
}

/** One pool's socket, and the requests that wait there. */
class Listener {
  pool: QueuedPool
  formerRoutesKey: string | undefined
  readonly waiting = new Set<HeldRequest>()
  waitedCount = 0
  readonly #server: Server
  readonly #clock: Clock
  readonly #onWaiting: () => void
  readonly #shared: Shared
  #inode: number | undefined
  #forwardingCount = 0
  /** The round-robin counter that chooses the server for a forwarded request. */
  #nextServer = 0
  #isClosed = false

  private constructor(pool: QueuedPool, clock: Clock, shared: Shared, onWaiting: () => void) {
    this.pool = pool
    this.#shared = shared
    this.#clock = clock
    this.#onWaiting = onWaiting
    const limits = { maxHeaderSize: HEADER_BYTES_MAX, requestTimeout: 0, headersTimeout: 10_000 }
    const onRequest = (request: IncomingMessage, response: ServerResponse) =>
      this.#receive(request, response)
    this.#server = createServer(limits, onRequest)
    this.#server.on('checkContinue', onRequest) // otherwise Node.js first answers 100 (Continue)
    this.#server.on('clientError', (_error, socket) => void socket.destroy())
  }

  /**
   * Opens a pool's socket. The socket is created under a temporary name and then renamed, so it replaces
   * a former agent's socket without a gap.
   */
  static async open(
    pool: QueuedPool,
    clock: Clock,
    shared: Shared,
    onWaiting: () => void,
  ): Promise<Listener> {
    const listener = new Listener(pool, clock, shared, onWaiting)
    const path = `${pool.path}.new`
    await rm(path, { force: true })
    await once(listener.#server.listen({ path, backlog: BACKLOG }), 'listening')
    listener.#server.on('error', () => undefined) // an accept failed; HAProxy tries again
    try {
      await chmod(path, 0o600)
      if (pool.owner !== undefined) await chown(path, pool.owner.uid, pool.owner.gid)
      listener.#inode = (await stat(path)).ino
      await rename(path, pool.path)
    } catch (failure) {
      await listener.close()
      throw failure
    }
    return listener
  }

  /** The pool whose servers get the waiting requests. After a renaming, that is the pool with the new name. */
  get target(): QueuedPool {
    if (this.pool.routesKey !== undefined || this.formerRoutesKey === undefined) return this.pool
    const all = [...this.#shared.listeners.values()]
    return (all.find(({ pool }) => pool.routesKey === this.formerRoutesKey) ?? this).pool
  }

  release({ worker, pools }: ServingPools): void {
    const { target } = this
    const addresses = pools.get(target.name)
    if (addresses === undefined) return
    const nowMs = this.#clock.nowMs()
    const due = [...this.waiting].filter(({ notBeforeMs }) => notBeforeMs <= nowMs)
    for (const held of due.slice(0, BATCH)) {
      // Old workers do not know new servers, and a retry stays in its pool. So the queue itself forwards these requests.
      if (target !== this.pool || this.#isFromOldWorker(held, worker))
        this.#forwardOrAnswer(held, addresses)
      else this.#answer(held, 425) // the current worker sends it again
    }
  }

  #isFromOldWorker({ workerPid, sinceMs }: HeldRequest, worker: ServingPools['worker']): boolean {
    if (worker === undefined) return false
    if (!Number.isNaN(workerPid)) return workerPid !== worker.pid
    // Without a pid, requests from before or soon after the reload count as an old worker's.
    const arrivedAfterReloadMs = worker.ageMs - (this.#clock.nowMs() - sinceMs)
    return arrivedAfterReloadMs < OLD_REQUESTS_MS
  }

  /**
   * Forwards a request to a server, once its body is complete. Answers 503 or 425 if forwarding is
   * impossible.
   */
  #forwardOrAnswer(held: HeldRequest, addresses: readonly string[]): void {
    const { forwardLimits } = this.target
    const address = addresses[this.#nextServer++ % addresses.length]
    const isTunnel = held.request.headers.upgrade !== undefined
    if (forwardLimits === undefined || address === undefined || isTunnel) {
      // Without a pid, the request may be from the current worker, which can retry it after a
      // 425.
      const hasPid = !Number.isNaN(held.workerPid)
      this.#answer(held, hasPid ? 503 : 425)
    } else if (held.request.readableEnded) void this.#forward(held, address, forwardLimits)
  }

  async #forward(held: HeldRequest, address: string, limits: ForwardLimits): Promise<void> {
    this.waiting.delete(held)
    this.#forwardingCount++
    const { request, response, chunks } = held
    const complete = { request, response, body: Buffer.concat(chunks) }
    // `forward` throws if Node.js refuses a header. The client gets a 502, maybe after a retry.
    const result = await forward(complete, address, limits, this.#clock).catch(() => 'lost' as const)
    this.#forwardingCount--
    if (result === 'done') return
    if (result === 'late') return this.#answer(held, 504)
    const nowMs = this.#clock.nowMs()
    if (result === 'lost') {
      if (held.wasLost || !SAFE_METHOD.test(request.method ?? '')) return this.#answer(held, 502)
      held.wasLost = true
    }
    if (this.#isClosed || nowMs >= held.untilMs) return this.#answer(held, 503)
    held.attempts++
    held.notBeforeMs = nowMs + Math.min(held.attempts * BACKOFF_MS, 1_000)
    this.waiting.add(held)
    this.#onWaiting()
  }

  answerExpired(nowMs: number): void {
    const isStarting = this.#shared.startingPools.has(this.target.name)
    for (const held of this.waiting) {
      if (nowMs < held.untilMs) continue
      if (!isStarting || held.wasLost) this.#answer(held, 503)
      else if (nowMs >= held.sinceMs + this.pool.responseMsMax) this.#answer(held, 425)
    }
  }

  /** Replaces the socket by a link to HAProxy's tarpit, without a gap. Does nothing if there is no tarpit. */
  async linkToTarpit(): Promise<void> {
    const { path, tarpitPath } = this.pool
    if ((await inodeOf(tarpitPath)) === undefined || !(await this.#ownsPath())) return
    await symlink(tarpitPath, `${path}.new`)
    await rename(`${path}.new`, path)
  }

  async close(): Promise<void> {
    this.#isClosed = true
    for (const held of this.waiting) this.#answer(held, 425) // HAProxy sends it again
    const closed = new Promise<void>(resolve => this.#server.close(() => resolve()))
    if (await this.#ownsPath()) await rm(this.pool.path, { force: true })
    this.#server.closeIdleConnections()
    // Forwarded requests still need their server's response.
    const timeoutMs = this.#forwardingCount > 0 ? 2_000 : 100
    await Promise.race([closed, sleep(this.#clock, timeoutMs)])
    this.#server.closeAllConnections()
    await closed
  }

  /** False if the path leads to the tarpit, or to the socket of the next agent. */
  async #ownsPath(): Promise<boolean> {
    return this.#inode !== undefined && (await inodeOf(this.pool.path)) === this.#inode
  }

  #receive(request: IncomingMessage, response: ServerResponse): void {
    const sinceMs = this.#clock.nowMs()
    const held: HeldRequest = {
      request,
      response,
      sinceMs,
      untilMs: sinceMs + this.pool.waitMsMax,
      workerPid: Number.parseInt(String(request.headers[WORKER_PID_HEADER]), 10),
      client: visitorOf(request),
      chunks: [],
      attempts: 0,
      notBeforeMs: 0,
      wasLost: false,
    }
    // `+ 2`: each name has a `: ` after it, and each value a line end.
    const headerBytes = request.rawHeaders.reduce((sum, text) => sum + text.length + 2, 0)
    let receivedBytes = (request.url ?? '').length + headerBytes
    const bodyBytes = Number(request.headers['content-length'] ?? 0)
    this.#shared.bytes += OVERHEAD_BYTES + receivedBytes
    response.on('close', () => {
      this.waiting.delete(held)
      this.#shared.bytes -= OVERHEAD_BYTES + receivedBytes
    })
    for (const stream of [request, response]) stream.on('error', () => undefined) // `close` follows
    const isStopped = this.#shared.stoppedPools.has(this.pool.name)
    if (isStopped || receivedBytes + bodyBytes > RETRYABLE_BYTES_MAX) return this.#answer(held, 503)
    this.waiting.add(held)
    if (this.waiting.size > this.pool.requestsMax) this.#refuseOne()
    else if (this.#shared.bytes > WAITING_BYTES_MAX) this.#largestPool().#refuseOne()
    if (!this.waiting.has(held)) return
    this.waitedCount++
    request.on('data', (chunk: Buffer) => {
      if (response.closed) return // its bytes have been given back
      receivedBytes += chunk.length
      this.#shared.bytes += chunk.length
      if (receivedBytes > RETRYABLE_BYTES_MAX) this.#answer(held, 503)
      else held.chunks.push(chunk)
    })
    this.#onWaiting()
  }

  #largestPool(): Listener {
    const larger = (a: Listener, b: Listener) => (b.waiting.size > a.waiting.size ? b : a)
    return [...this.#shared.listeners.values()].reduce(larger, this)
  }

  /**
   * Makes room in the queue: refuses the newest request of the client with the most waiting requests. So
   * one client cannot take the whole queue.
   */
  #refuseOne(): void {
    const counts = new Map<string, number>()
    let refused: HeldRequest | undefined
    let countMax = 0
    for (const held of this.waiting) {
      const count = (counts.get(held.client) ?? 0) + 1
      counts.set(held.client, count)
      if (count >= countMax) [refused, countMax] = [held, count]
    }
    if (refused !== undefined) this.#answer(refused, 503)
  }

  #answer(held: HeldRequest, status: 425 | 502 | 503 | 504): void {
    this.waiting.delete(held)
    const { response } = held
    if (response.headersSent || response.destroyed) return
    const body =
      status === 502 || status === 504 ? 'The server gave no response.\n' : 'No server is available.\n'
    const headers = { connection: 'close', 'content-type': 'text/plain', 'content-length': body.length }
    const unavailable = { 'retry-after': '1', [WORKER_PID_HEADER]: '0' }
    response.writeHead(
      status,
      status === 425 || status === 503 ? { ...headers, ...unavailable } : headers,
    )
    response.end(body)
  }
}

async function inodeOf(path: string): Promise<number | undefined> {
  return (await stat(path).catch(() => undefined))?.ino
}

/**
 * Returns the visitor's address: the last entry of `X-Forwarded-For`, which HAProxy has added. An IPv6
 * address is cut to its first four groups, which is roughly its /64 network.
 */
function visitorOf({ headers }: IncomingMessage): string {
  const address = String(headers['x-forwarded-for']).split(',').at(-1) ?? ''
  return (
    ipToBytes(canonicalIp(address.trim()) ?? '')
      ?.subarray(0, 8)
      .join() ?? ''
  )
}
