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
import { listProtections } from '../config/protections.ts'
import { forward, type ForwardLimits, HEADER_BYTES_MAX, WORKER_PID_HEADER } from './forward.ts'

/** A pool whose requests wait here while it has no server. */
export interface QueuedPool {
  readonly name: string
  /**
   * A key that stays the same if the pool is renamed. It is built from the pool's routes and from
   * settings such as `basic_auth` and `rate_limit`. Undefined if the pool has no route.
   */
  readonly routesKey?: string | undefined
  /** The path of the Unix socket that HAProxy uses as the pool's `backup` server. */
  readonly path: string
  /** The socket of HAProxy's tarpit, where requests wait while the agent restarts. */
  readonly tarpitPath: string
  /** The socket's owner, if it is not the agent's user. */
  readonly owner: WorkerUser | undefined
  readonly waitMsMax: number
  /**
   * How long the queue may take to respond to a request. This is less than HAProxy's `timeout server`.
   */
  readonly responseMsMax: number
  readonly requestsMax: number
  /**
   * The timeouts for requests that the queue forwards itself. Undefined if it cannot forward requests,
   * because the servers need TLS, HTTP/2 or the PROXY protocol.
   */
  readonly forwardLimits: ForwardLimits | undefined
}

/**
 * The queue responds to a request halfway through HAProxy's `timeout server`, and at least this long
 * before that timeout, unless `hold.time` is longer. The margin is needed because a busy agent can be
 * several seconds late, typically while a server is starting on the same host.
 */
const BUSY_AGENT_MARGIN_MS_MIN = 2_000

/** Returns the queue settings of each pool whose requests may wait while it has no server. */
export function listQueuedPools(config: BalancerConfig): QueuedPool[] {
  return Object.entries(config.pools).flatMap(([name, pool]) => {
    const { hold, timeouts } = pool
    if (hold.time === 0) return []
    const forwardLimits = speaksPlainHttp(pool)
      ? { connectMs: timeouts.connect, responseMs: timeouts.server }
      : undefined
    const marginMs = Math.max(BUSY_AGENT_MARGIN_MS_MIN, timeouts.server / 2)
    const responseMsMax = Math.max(hold.time, timeouts.server - marginMs)
    const limits = { waitMsMax: hold.time, responseMsMax, requestsMax: hold.requests, forwardLimits }
    const paths = { path: queuePath(config, name), tarpitPath: socketPaths(config).tarpit }
    return [
      {
        name,
        routesKey: computeRoutesKey(name, config),
        ...paths,
        owner: config.workerUser,
        ...limits,
      },
    ]
  })
}

function computeRoutesKey(
  name: string,
  { frontends, pools, extra }: BalancerConfig,
): string | undefined {
  const routes = Object.entries(frontends).flatMap(([frontend, { routes, pool }]) =>
    [...routes, { pool }]
      .filter(route => route.pool === name)
      .map(route => ({ ...route, pool: '', frontend })),
  )
  const pool = pools[name]
  if (routes.length === 0 || pool === undefined) return undefined
  return JSON.stringify([routes, listProtections(pool).map(key => [key, pool[key]]), extra.pools[name]])
}

/** The pools that have servers in rotation, according to HAProxy's current worker. */
export interface ServingPools {
  /**
   * HAProxy's current worker. If it is undefined, the queue cannot recognize requests from old workers.
   */
  readonly worker: { readonly pid: number; readonly ageMs: number } | undefined
  /**
   * Maps each pool that has servers in rotation to their `ip:port` addresses. Unix sockets are omitted.
   */
  readonly pools: ReadonlyMap<string, readonly string[]>
}

/** Asks HAProxy which of these pools have servers. If the query throws, the requests keep waiting. */
export type QueryServingPools = (pools: readonly string[]) => Promise<ServingPools>

interface RequestQueueDeps {
  readonly clock: Clock
  readonly log: Log
  readonly queryServingPools: QueryServingPools
}

/** How often HAProxy is asked for a pool's servers while requests are waiting. */
const POLL_MS = 25
/** Maximum number of requests released at once. More could overflow a server's listen queue. */
const RELEASE_BATCH_MAX = 200
/**
 * The memory limit for waiting requests. It is enough for 6,000 requests, or ten seconds at 600
 * requests per second.
 */
const WAITING_BYTES_MAX = 96 * 2 ** 20
/**
 * The memory that is counted for each request in addition to its content. In measurements, Node.js
 * needed 14 KB for a request and its connection.
 */
const OVERHEAD_BYTES = 16_384
/** How much of a body Node.js may buffer after the queue has stopped reading it. */
const UNREAD_BYTES = 128 * 1024
/**
 * The size of the kernel's queue for new connections. If that queue is full, HAProxy's connection
 * attempt fails and uses up a retry.
 */
const BACKLOG = 8_192
/**
 * For this long after a reload, a request that carries no worker PID is assumed to come from an old
 * worker. Such requests can arrive late, because an old worker tries its dead servers first.
 */
const OLD_REQUESTS_MS = 15_000
/**
 * The delay between attempts to forward a request grows by this much with each attempt, up to one
 * second.
 */
const BACKOFF_MS = 50
const SAFE_METHOD = /^(GET|HEAD|OPTIONS)$/

/** The state that the sockets of all pools share. */
interface SharedQueueState {
  /** The total memory of the requests that have arrived and haven't received a response yet. */
  bytes: number
  /** The pools in which an operator has drained all servers. Their requests do not wait. */
  stoppedPools: ReadonlySet<string>
  /** Pools whose first server is starting. Their requests wait longer than `waitMsMax`. */
  startingPools: ReadonlySet<string>
  readonly listeners: Map<string, PoolQueue>
}

/** A request that hasn't received a response yet, because it is waiting or being forwarded. */
interface HeldRequest {
  readonly request: IncomingMessage
  readonly response: ServerResponse
  readonly sinceMs: number
  readonly untilMs: number
  /**
   * The PID of the HAProxy worker that sent the request, from `WORKER_PID_HEADER`. NaN if the header is
   * missing.
   */
  readonly workerPid: number
  /** The client's address, from `X-Forwarded-For`. */
  readonly client: string
  readonly chunks: Buffer[]
  /**
   * True if the request is too large for HAProxy to retry. The rest of its body stays unread until the
   * queue forwards it.
   */
  isLarge: boolean
  attempts: number
  /**
   * The earliest time for the next attempt to forward the request, in milliseconds on the monotonic
   * clock.
   */
  notBeforeMs: number
  /** True if a server accepted the request but didn't respond, so it may have executed the request. */
  wasLost: boolean
}

/**
 * Holds requests while their pool has no server. HAProxy sends them here because the queue is each
 * pool's `backup` server, named `muster_queue`. Once a real server is up, the queue responds with 425,
 * which makes HAProxy retry the request. A request gets a 503 with `Retry-After` if it waits too long,
 * or if too many requests are waiting.
 *
 * While a pool's first server is starting, a request can wait longer than `timeouts.server`. It gets a
 * 425 before that timeout, and HAProxy sends it here again. HAProxy's `retries` setting limits the total
 * wait, to about 8 minutes by default.
 *
 * An old worker from before a reload doesn't know about new servers, so after a 425 it would just send
 * the request back to the queue. The queue therefore forwards such a request itself, to one of the new
 * worker's servers. It does the same with a request that is too large for HAProxy to retry. If that
 * server can't be reached, the request keeps waiting. If the server closes the connection without
 * responding, a small request with a safe method is retried once.
 */
export class RequestQueue {
  /** These listeners are called with the pool's name whenever a request begins to wait. */
  readonly waitListeners: Listeners<string>
  readonly #deps: RequestQueueDeps
  readonly #listeners = new Map<string, PoolQueue>()
  readonly #shared: SharedQueueState = {
    bytes: 0,
    stoppedPools: new Set(),
    startingPools: new Set(),
    listeners: this.#listeners,
  }
  /** Set while a poll is scheduled or running. */
  #timer: Timer | undefined
  #isStopped = false

  constructor(deps: RequestQueueDeps) {
    this.#deps = deps
    this.waitListeners = new Listeners('waiting requests', deps.log)
  }

  countWaiting(): number {
    return sumOf([...this.#listeners.values()], ({ waiting }) => waiting.size)
  }

  /**
   * Counts each pool's requests that are waiting (`now`), and the total that have waited since the
   * pool's socket was opened (`ever`).
   */
  countsByPool(): Map<string, { readonly now: number; readonly ever: number }> {
    const counts = new Map<string, { readonly now: number; readonly ever: number }>()
    for (const { pool, waiting, waitedCount } of this.#listeners.values())
      if (waitedCount + waiting.size > 0)
        counts.set(pool.name, { now: waiting.size, ever: waitedCount })
    return counts
  }

  /** Sets the pools whose requests get a 503 immediately, because no server is expected soon. */
  setStoppedPools(pools: ReadonlySet<string>): void {
    this.#shared.stoppedPools = pools
  }

  /** Sets the pools whose requests may wait longer than `hold.time`, because a server is starting. */
  setStartingPools(pools: ReadonlySet<string>): void {
    this.#shared.startingPools = pools
  }

  isStarting(pool: string): boolean {
    return this.#shared.startingPools.has(pool)
  }

  /**
   * Opens the sockets of these pools, and closes all other sockets. Logs an error if a socket can't be
   * opened.
   */
  async setPools(pools: readonly QueuedPool[]): Promise<void> {
    const paths = new Set(pools.map(({ path }) => path))
    const removed = [...this.#listeners].filter(([path]) => !paths.has(path))
    for (const [path] of removed) this.#listeners.delete(path)
    await Promise.all(removed.map(([, listener]) => listener.close()))
    for (const pool of pools) await this.#open(pool)
  }

  /**
   * Stops the queue, and hands the waiting requests back to HAProxy. If HAProxy keeps running, they
   * wait in its tarpit until the next agent starts.
   */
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
      const listener = await PoolQueue.open(pool, this.#deps.clock, this.#shared, () => {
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
      listener.rejectExpiredRequests(clock.nowMs())
    }
  }
}

/** One pool's socket, and the requests that wait there. */
class PoolQueue {
  pool: QueuedPool
  formerRoutesKey: string | undefined
  readonly waiting = new Set<HeldRequest>()
  waitedCount = 0
  readonly #server: Server
  readonly #clock: Clock
  readonly #onWaiting: () => void
  readonly #shared: SharedQueueState
  #inode: number | undefined
  #forwardingCount = 0
  /** The round-robin counter that chooses the server for a forwarded request. */
  #nextServer = 0
  #isClosed = false

  private constructor(pool: QueuedPool, clock: Clock, shared: SharedQueueState, onWaiting: () => void) {
    this.pool = pool
    this.#shared = shared
    this.#clock = clock
    this.#onWaiting = onWaiting
    const limits = { maxHeaderSize: HEADER_BYTES_MAX, requestTimeout: 0, headersTimeout: 10_000 }
    const onRequest = (request: IncomingMessage, response: ServerResponse) =>
      this.#receive(request, response)
    this.#server = createServer(limits, onRequest)
    this.#server.on('checkContinue', onRequest) // otherwise Node.js would first respond with 100 Continue
    this.#server.on('clientError', (_error, socket) => void socket.destroy())
  }

  /**
   * Opens a pool's socket. The socket is created under a temporary name and then renamed, so that it
   * atomically replaces the previous agent's socket.
   */
  static async open(
    pool: QueuedPool,
    clock: Clock,
    shared: SharedQueueState,
    onWaiting: () => void,
  ): Promise<PoolQueue> {
    const listener = new PoolQueue(pool, clock, shared, onWaiting)
    const path = `${pool.path}.new`
    await rm(path, { force: true })
    await once(listener.#server.listen({ path, backlog: BACKLOG }), 'listening')
    listener.#server.on('error', () => undefined) // accepting a connection failed, and HAProxy will retry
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

  /**
   * The pool whose servers should get the waiting requests. If this pool was renamed, that is the pool
   * with the new name.
   */
  get target(): QueuedPool {
    if (this.pool.routesKey !== undefined || this.formerRoutesKey === undefined) return this.pool
    const all = [...this.#shared.listeners.values()]
    return (all.find(({ pool }) => pool.routesKey === this.formerRoutesKey) ?? this).pool
  }

  /**
   * Releases a batch of waiting requests if the pool has servers again. Each request is either handed
   * back to HAProxy or forwarded directly.
   */
  release({ worker, pools }: ServingPools): void {
    const { target } = this
    const addresses = pools.get(target.name)
    if (addresses === undefined) return
    const nowMs = this.#clock.nowMs()
    const due = [...this.waiting].filter(({ notBeforeMs }) => notBeforeMs <= nowMs)
    for (const held of due.slice(0, RELEASE_BATCH_MAX)) {
      // The queue has to forward these requests itself, because an old worker doesn't know the new
      // servers, and HAProxy can neither switch to a renamed pool nor retry a large request.
      if (target !== this.pool || held.isLarge || this.#isFromOldWorker(held, worker))
        this.#forwardOrRespond(held, addresses)
      else this.#respond(held, 425) // makes the current worker retry the request
    }
  }

  #isFromOldWorker({ workerPid, sinceMs }: HeldRequest, worker: ServingPools['worker']): boolean {
    if (worker === undefined) return false
    if (!Number.isNaN(workerPid)) return workerPid !== worker.pid
    // If the request carries no PID, assume that it came from an old worker if it arrived before or
    // shortly after the reload.
    const arrivedAfterReloadMs = worker.ageMs - (this.#clock.nowMs() - sinceMs)
    return arrivedAfterReloadMs < OLD_REQUESTS_MS
  }

  /**
   * Forwards a request to a server, once a small body has arrived completely. Responds with 503 or 425
   * if the request can't be forwarded.
   */
  #forwardOrRespond(held: HeldRequest, addresses: readonly string[]): void {
    const { forwardLimits } = this.target
    const address = addresses[this.#nextServer++ % addresses.length]
    const isTunnel = held.request.headers.upgrade !== undefined
    if (forwardLimits === undefined || address === undefined || isTunnel) {
      // The queue can't forward this request. If the request carries an HAProxy worker's PID, that
      // worker is known not to have the new servers, so a retry is pointless: respond with 503. Without
      // a PID, the request may have come from the current worker, so respond with 425 to make it retry.
      const hasPid = !Number.isNaN(held.workerPid)
      this.#respond(held, hasPid ? 503 : 425)
    } else if (held.isLarge || held.request.readableEnded)
      void this.#forward(held, address, forwardLimits)
  }

  async #forward(held: HeldRequest, address: string, limits: ForwardLimits): Promise<void> {
    this.waiting.delete(held)
    this.#forwardingCount++
    const { request, response, chunks } = held
    const received = { request, response, body: Buffer.concat(chunks) }
    // `forward` throws if Node.js rejects a header. The client then gets a 502, possibly after one
    // retry.
    const result = await forward(received, address, limits, this.#clock).catch(() => 'lost' as const)
    this.#forwardingCount--
    if (result === 'done') return
    if (result === 'late') return this.#respond(held, 504)
    const nowMs = this.#clock.nowMs()
    if (result === 'lost') {
      const mayRetry = !held.wasLost && !held.isLarge && SAFE_METHOD.test(request.method ?? '')
      if (!mayRetry) return this.#respond(held, 502)
      held.wasLost = true
    }
    if (this.#isClosed || nowMs >= held.untilMs) return this.#respond(held, 503)
    held.attempts++
    held.notBeforeMs = nowMs + Math.min(held.attempts * BACKOFF_MS, 1_000)
    this.waiting.add(held)
    this.#onWaiting()
  }

  rejectExpiredRequests(nowMs: number): void {
    const isStarting = this.#shared.startingPools.has(this.target.name)
    for (const held of this.waiting) {
      if (nowMs < held.untilMs) continue
      if (!isStarting || held.wasLost) this.#respond(held, 503)
      else if (nowMs >= held.sinceMs + this.pool.responseMsMax) this.#respond(held, 425)
    }
  }

  /**
   * Atomically replaces the socket with a symlink to HAProxy's tarpit. Does nothing if there is no
   * tarpit.
   */
  async linkToTarpit(): Promise<void> {
    const { path, tarpitPath } = this.pool
    if ((await readInode(tarpitPath)) === undefined || !(await this.#ownsSocketPath())) return
    await symlink(tarpitPath, `${path}.new`)
    await rename(`${path}.new`, path)
  }

  async close(): Promise<void> {
    this.#isClosed = true
    for (const held of this.waiting) this.#respond(held, 425) // makes HAProxy retry the request
    const closed = new Promise<void>(resolve => this.#server.close(() => resolve()))
    if (await this.#ownsSocketPath()) await rm(this.pool.path, { force: true })
    this.#server.closeIdleConnections()
    // Wait longer if forwarded requests are still waiting for their server's response.
    const timeoutMs = this.#forwardingCount > 0 ? 2_000 : 100
    await Promise.race([closed, sleep(this.#clock, timeoutMs)])
    this.#server.closeAllConnections()
    await closed
  }

  /**
   * Returns false if the socket path now points to the next agent's socket, or to HAProxy's tarpit,
   * where requests wait while the agent restarts.
   */
  async #ownsSocketPath(): Promise<boolean> {
    return this.#inode !== undefined && (await readInode(this.pool.path)) === this.#inode
  }

  #receive(request: IncomingMessage, response: ServerResponse): void {
    const sinceMs = this.#clock.nowMs()
    const held: HeldRequest = {
      request,
      response,
      sinceMs,
      untilMs: sinceMs + this.pool.waitMsMax,
      workerPid: Number.parseInt(String(request.headers[WORKER_PID_HEADER]), 10),
      client: identifyClient(request),
      chunks: [],
      isLarge: false,
      attempts: 0,
      notBeforeMs: 0,
      wasLost: false,
    }
    // The extra 2 bytes are for the `: ` after each name, and for the line break after each value.
    const headerBytes = request.rawHeaders.reduce((sum, text) => sum + text.length + 2, 0)
    let receivedBytes = (request.url ?? '').length + headerBytes
    this.#shared.bytes += OVERHEAD_BYTES + receivedBytes
    response.on('close', () => {
      this.waiting.delete(held)
      this.#shared.bytes -= OVERHEAD_BYTES + receivedBytes
    })
    // Handled by the `close` event that follows.
    for (const stream of [request, response]) stream.on('error', () => undefined)
    if (this.#shared.stoppedPools.has(this.pool.name)) return this.#respond(held, 503)
    this.waiting.add(held)
    if (this.waiting.size > this.pool.requestsMax) this.#refuseBusiestClientRequest()
    else if (this.#shared.bytes > WAITING_BYTES_MAX)
      this.#findLongestQueue().#refuseBusiestClientRequest()
    if (!this.waiting.has(held)) return
    this.waitedCount++
    const countBytes = (bytes: number) => {
      receivedBytes += bytes
      this.#shared.bytes += bytes
    }
    const stopReading = () => {
      held.isLarge = true
      request.pause().off('data', keep)
      countBytes(UNREAD_BYTES)
    }
    const keep = (chunk: Buffer) => {
      if (response.closed) return // the request's memory is no longer being counted
      countBytes(chunk.length)
      held.chunks.push(chunk)
      if (receivedBytes > RETRYABLE_BYTES_MAX) stopReading()
    }
    request.on('data', keep)
    if (receivedBytes + Number(request.headers['content-length'] ?? 0) > RETRYABLE_BYTES_MAX)
      stopReading()
    this.#onWaiting()
  }

  #findLongestQueue(): PoolQueue {
    const larger = (a: PoolQueue, b: PoolQueue) => (b.waiting.size > a.waiting.size ? b : a)
    return [...this.#shared.listeners.values()].reduce(larger, this)
  }

  /**
   * Makes room in the queue by refusing the newest request of the client that has the most waiting
   * requests. This keeps a single client from filling the whole queue.
   */
  #refuseBusiestClientRequest(): void {
    const counts = new Map<string, number>()
    let refused: HeldRequest | undefined
    let countMax = 0
    for (const held of this.waiting) {
      const count = (counts.get(held.client) ?? 0) + 1
      counts.set(held.client, count)
      if (count >= countMax) [refused, countMax] = [held, count]
    }
    if (refused !== undefined) this.#respond(refused, 503)
  }

  #respond(held: HeldRequest, status: 425 | 502 | 503 | 504): void {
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

async function readInode(path: string): Promise<number | undefined> {
  return (await stat(path).catch(() => undefined))?.ino
}

/**
 * Returns a key that identifies the client, based on the last `X-Forwarded-For` entry, which HAProxy
 * added. For IPv6, only the address's /64 prefix is used.
 */
function identifyClient({ headers }: IncomingMessage): string {
  const address = String(headers['x-forwarded-for']).split(',').at(-1) ?? ''
  return (
    ipToBytes(canonicalIp(address.trim()) ?? '')
      ?.subarray(0, 8)
      .join() ?? ''
  )
}
