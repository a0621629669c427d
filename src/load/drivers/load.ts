import { type Clock, type Random, sleep } from '../../base/tools/index.ts'
import { type RequestKind, KINDS } from '../kinds.ts'
import { LagMeter, type ProcessLag } from '../lag-meter.ts'
import { RequestPacer } from '../request-pacer.ts'
import { type LoadStats, type Outcome, type Reconciliation, RequestLog } from '../request-log.ts'
import { HttpClients } from './http-clients.ts'
import { Http2Clients } from './http2-clients.ts'
import { type LoadConfig, withDefaults } from './load-config.ts'
import type { RequestRecorder } from './recorder.ts'
import { SocketClients } from './socket-clients.ts'

/** How often due requests are sent. At 500 requests a second, each tick sends two or three. */
const TICK_MS = 5

interface LoadDeps {
  readonly clock: Clock
  readonly random: Random
  /** Called whenever a request finishes. */
  readonly onEnd?: (outcome: Outcome, tookMs: number) => void
}

/** Starts sending requests immediately. Failed requests are recorded rather than thrown. */
export function startLoad(config: LoadConfig, deps: LoadDeps, signal?: AbortSignal): LoadGenerator {
  return new LoadGenerator(config, deps, signal)
}

/**
 * Sends each kind of request at a fixed rate, without waiting for responses to earlier requests (open
 * loop).
 *
 * See docs/reference/prove.md for the highest rate that it can sustain without distorting its own
 * results. `processLag`, and `slowOwn` in the statistics, show whether this process was too slow.
 */
export class LoadGenerator implements AsyncDisposable {
  /** A factor that is applied to all rates. Change it to increase or decrease the traffic. */
  rateFactor = 1
  readonly #clock: Clock
  readonly #log: RequestLog
  readonly #lagMeter: LagMeter
  readonly #paces: readonly (readonly [RequestKind, RequestPacer])[]
  readonly #http: HttpClients
  readonly #http2: Http2Clients
  readonly #sockets: SocketClients | undefined
  /**
   * For each request, how long this process had stalled in total when the request was sent. The key is
   * the request's sequence number.
   */
  readonly #stalledAtStartMs = new Map<number, number>()
  readonly #stopping = new AbortController()
  #stopped: Promise<unknown> | undefined

  constructor(config: LoadConfig, deps: LoadDeps, signal?: AbortSignal) {
    const { clock, random } = deps
    const nowMs = clock.nowMs()
    const settings = withDefaults(config)
    const rateOf = (kind: RequestKind) => settings.rates[kind] ?? 0
    this.#clock = clock
    this.#log = new RequestLog(Buffer.from(random.bytes(4)).toString('hex'), settings.act)
    this.#lagMeter = new LagMeter(TICK_MS, nowMs)
    this.#paces = KINDS.filter(kind => rateOf(kind) > 0).map(kind => [
      kind,
      new RequestPacer(rateOf(kind), nowMs),
    ])
    const recorder = this.#newRecorder(deps.onEnd)
    this.#http = new HttpClients(settings, { clock, recorder })
    this.#http2 = new Http2Clients(settings, { clock, recorder })
    if (rateOf('websocket') > 0)
      this.#sockets = new SocketClients(rateOf('websocket'), settings, { clock, random, recorder })
    signal?.addEventListener('abort', () => this.#abort(), {
      once: true,
      signal: this.#stopping.signal,
    })
    if (signal?.aborted) this.#abort()
    else this.#tick()
  }

  /** The number of kills in progress, for which `recordKillStart` has been called but `recordKillEnd` hasn't. */
  get kills(): number {
    return this.#log.kills
  }

  stats(): LoadStats {
    return this.#log.stats(this.#clock.nowMs())
  }

  processLag(): ProcessLag {
    return this.#lagMeter.lag()
  }

  /**
   * Sends new connections to a different URL of the same site, which must use the same protocol.
   * Connections that are already open finish as usual.
   */
  setTargetUrl(url: string): void {
    this.#http.setTargetUrl(url)
    this.#http2.setTargetUrl(url)
    this.#sockets?.setTargetUrl(url)
  }

  /** Starts a new act. Requests that are sent from now on belong to it. */
  beginAct(name: string): void {
    this.#log.beginAct(name)
  }

  /**
   * Call this before killing or freezing a server, and call `recordKillEnd` afterwards. If a POST or a
   * WebSocket message to `server` is in flight between the two calls and fails, it may be counted as
   * `unknown` instead of lost.
   */
  recordKillStart(server?: string): void {
    this.#log.recordKillStart(server)
    if (server !== undefined) this.#sockets?.recordKillStart(server)
  }

  /**
   * Marks the end of a kill that was announced with `recordKillStart`.
   * @throws AssertionError if no such kill is in progress
   */
  recordKillEnd(server?: string): void {
    this.#log.recordKillEnd(server)
    if (server !== undefined) this.#sockets?.recordKillEnd(server)
  }

  /**
   * Waits for the next good response from `server`.
   * @returns how many milliseconds after the call the response arrived
   * @throws the abort reason of `signal`
   */
  async waitForResponseFrom(server: string, signal?: AbortSignal): Promise<number> {
    const startedAtMs = this.#clock.nowMs()
    for (;;) {
      await sleep(this.#clock, TICK_MS, signal)
      const lastMs = this.#log.lastServedMs(server)
      if (lastMs !== undefined && lastMs >= startedAtMs) return lastMs - startedAtMs
    }
  }

  /**
   * Waits until `server` hasn't responded for `quietMs` (default: 1,000).
   * @returns how many milliseconds after the call the server's last response arrived, or 0 if there was
   *   none
   * @throws the abort reason of `signal`
   */
  async waitUntilServerQuiet(
    server: string,
    { quietMs = 1000 }: { quietMs?: number } = {},
    signal?: AbortSignal,
  ): Promise<number> {
    const startedAtMs = this.#clock.nowMs()
    for (;;) {
      const lastMs = Math.max(startedAtMs, this.#log.lastServedMs(server) ?? startedAtMs)
      const remainingMs = lastMs + quietMs - this.#clock.nowMs()
      if (remainingMs <= 0) return lastMs - startedAtMs
      await sleep(this.#clock, remainingMs, signal)
    }
  }

  /** Compares the servers' ledgers with the sent requests. Call it once, after `stop`. */
  reconcileWithLedgers(executedIds: Iterable<string>, isComplete?: boolean): Reconciliation {
    return this.#log.reconcileWithLedgers(executedIds, isComplete)
  }

  /**
   * Identifies the lost requests that were stuck on a hung server, given the IDs of the requests that
   * the server held. Call this after `stop`.
   */
  recordHeldRequests(ids: Iterable<string>): void {
    this.#log.recordHeldRequests(ids)
  }

  /**
   * Stops sending, waits for the requests in flight, and closes all connections. Can be called
   * twice.
   */
  async stop(): Promise<LoadStats> {
    this.#stopping.abort()
    this.#stopped ??= Promise.all([this.#http.stop(), this.#http2.stop(), this.#sockets?.stop()])
    await this.#stopped
    return this.stats()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#abort()
    await this.stop()
  }

  #abort(): void {
    this.#stopping.abort()
    this.#http.abort()
    this.#http2.abort()
    this.#sockets?.abort()
  }

  #tick(): void {
    if (this.#stopping.signal.aborted) return
    const nowMs = this.#clock.nowMs()
    this.#lagMeter.tick(nowMs)
    this.#sockets?.tick()
    for (const [kind, pace] of this.#paces) {
      for (let count = pace.takeDueRequests(nowMs, this.rateFactor); count > 0; count--) {
        if (kind === 'websocket') this.#sockets?.send()
        else if (kind === 'http2') this.#http2.send()
        else this.#http.send(kind)
      }
    }
    this.#clock.after(TICK_MS, () => this.#tick())
  }

  /**
   * Creates a recorder that adds the current time to each entry in the request log, along with how long
   * this process stalled while the request was in flight.
   */
  #newRecorder(onEnd: LoadDeps['onEnd']): RequestRecorder {
    const now = () => this.#clock.nowMs()
    return {
      start: (kind, server, atKill) => {
        const sequence = this.#log.recordSent(kind, now(), server, atKill)
        this.#stalledAtStartMs.set(sequence, this.#lagMeter.stalledMs(now()))
        return sequence
      },
      idOf: sequence => this.#log.idOf(sequence),
      finish: (sequence, outcome, connection = '') => {
        const stalledMs = this.#lagMeter.stalledMs(now()) - (this.#stalledAtStartMs.get(sequence) ?? 0)
        this.#stalledAtStartMs.delete(sequence)
        const sentAtMs = this.#log.sentAtMs(sequence)
        if (sentAtMs !== undefined) onEnd?.(outcome, now() - sentAtMs)
        this.#log.recordOutcome(sequence, outcome, now(), { connection, stalledMs })
      },
      recordDoubleEcho: sequence => this.#log.recordDoubleEcho(sequence),
    }
  }
}
