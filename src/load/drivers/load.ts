import { type Clock, type Random, sleep } from '../../base/tools/index.ts'
import { type Kind, KINDS } from '../kinds.ts'
import { LagMeter, type ProcessLag } from '../lag-meter.ts'
import { Pace } from '../pace.ts'
import { type LoadStats, type Outcome, type Reconciliation, RequestLog } from '../request-log.ts'
import { HttpClients } from './http-clients.ts'
import { type LoadConfig, withDefaults } from './load-config.ts'
import type { RequestRecorder } from './recorder.ts'
import { SocketClients } from './socket-clients.ts'

/** How often due requests are sent. At 500 requests a second, each tick sends two or three. */
const TICK_MS = 5

interface LoadDeps {
  readonly clock: Clock
  readonly random: Random
  /** Gets each request when it ends. */
  readonly onEnd?: (outcome: Outcome, tookMs: number) => void
}

/** Starts sending at once. Failed requests are recorded, never thrown. */
export function startLoad(config: LoadConfig, deps: LoadDeps, signal?: AbortSignal): Load {
  return new Load(config, deps, signal)
}

/**
 * Sends requests of each kind at a fixed rate, whether earlier ones are answered or not (open
 * loop).
 *
 * docs/reference/prove.md says how many requests it can send before it distorts its own results.
 * `processLag`, and `slowOwn` in the statistics, tell whether this process was too slow.
 */
export class Load implements AsyncDisposable {
  /** Multiplies all rates. Change it to let the traffic rise or fall. */
  rateFactor = 1
  readonly #clock: Clock
  readonly #log: RequestLog
  readonly #lagMeter: LagMeter
  readonly #paces: readonly (readonly [Kind, Pace])[]
  readonly #http: HttpClients
  readonly #sockets: SocketClients | undefined
  /** How long this process had stalled when each request was sent, by sequence number. */
  readonly #stalledAtStartMs = new Map<number, number>()
  readonly #stopping = new AbortController()
  #stopped: Promise<unknown> | undefined

  constructor(config: LoadConfig, deps: LoadDeps, signal?: AbortSignal) {
    const { clock, random } = deps
    const nowMs = clock.nowMs()
    const settings = withDefaults(config)
    const rateOf = (kind: Kind) => settings.rates[kind] ?? 0
    this.#clock = clock
    this.#log = new RequestLog(Buffer.from(random.bytes(4)).toString('hex'), settings.act)
    this.#lagMeter = new LagMeter(TICK_MS, nowMs)
    this.#paces = KINDS.filter(kind => rateOf(kind) > 0).map(kind => [
      kind,
      new Pace(rateOf(kind), nowMs),
    ])
    const recorder = this.#newRecorder(deps.onEnd)
    this.#http = new HttpClients(settings, { clock, recorder })
    if (rateOf('websocket') > 0)
      this.#sockets = new SocketClients(rateOf('websocket'), settings, { clock, random, recorder })
    signal?.addEventListener('abort', () => this.#abort(), {
      once: true,
      signal: this.#stopping.signal,
    })
    if (signal?.aborted) this.#abort()
    else this.#tick()
  }

  /** The number of kills that have begun and not ended. */
  get kills(): number {
    return this.#log.kills
  }

  stats(): LoadStats {
    return this.#log.stats(this.#clock.nowMs())
  }

  processLag(): ProcessLag {
    return this.#lagMeter.lag()
  }

  /** Opens new connections to another address of the site, with the same protocol. Open ones end as usual. */
  moveTo(url: string): void {
    this.#http.moveTo(url)
    this.#sockets?.moveTo(url)
  }

  /** Starts a new act. Requests that are sent from now on belong to it. */
  beginAct(name: string): void {
    this.#log.beginAct(name)
  }

  /**
   * Call `killBegins` before a kill or freeze and `killEnds` after it. POSTs that are in flight
   * meanwhile can end as unknown, and so can messages over WebSockets to `server`.
   */
  killBegins(server?: string): void {
    this.#log.killBegins(server)
    if (server !== undefined) this.#sockets?.killBegins(server)
  }

  /** @throws AssertionError if no such kill has begun */
  killEnds(server?: string): void {
    this.#log.killEnds(server)
    if (server !== undefined) this.#sockets?.killEnds(server)
  }

  /**
   * Waits for the next good response by `server`.
   * @returns milliseconds from the call
   * @throws the signal's reason
   */
  async untilServed(server: string, signal?: AbortSignal): Promise<number> {
    const startedAtMs = this.#clock.nowMs()
    for (;;) {
      await sleep(this.#clock, TICK_MS, signal)
      const lastMs = this.#log.lastServedMs(server)
      if (lastMs !== undefined && lastMs >= startedAtMs) return lastMs - startedAtMs
    }
  }

  /**
   * Waits until `server` has not answered for `quietMs` (default 1,000).
   * @returns milliseconds from the call to its last response; 0 if there was none
   * @throws the signal's reason
   */
  async untilNotServed(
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
  reconcile(executed: Iterable<string>, isComplete?: boolean): Reconciliation {
    return this.#log.reconcile(executed, isComplete)
  }

  /** Finds the lost requests that were on a hung server, by the ids that it has held. Call it after `stop`. */
  recordHeld(ids: Iterable<string>): void {
    this.#log.recordHeld(ids)
  }

  /**
   * Stops sending, waits for the requests in flight, and closes all connections. Can be called
   * twice.
   */
  async stop(): Promise<LoadStats> {
    this.#stopping.abort()
    this.#stopped ??= Promise.all([this.#http.stop(), this.#sockets?.stop()])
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
    this.#sockets?.abort()
  }

  #tick(): void {
    if (this.#stopping.signal.aborted) return
    const nowMs = this.#clock.nowMs()
    this.#lagMeter.tick(nowMs)
    this.#sockets?.tick()
    for (const [kind, pace] of this.#paces) {
      for (let count = pace.take(nowMs, this.rateFactor); count > 0; count--) {
        if (kind === 'websocket') this.#sockets?.send()
        else this.#http.send(kind)
      }
    }
    this.#clock.after(TICK_MS, () => this.#tick())
  }

  /**
   * Records requests with the current time, and with the stalls of this process while they were
   * in flight.
   */
  #newRecorder(onEnd: LoadDeps['onEnd']): RequestRecorder {
    const now = () => this.#clock.nowMs()
    return {
      start: (kind, server, atKill) => {
        const sequence = this.#log.start(kind, now(), server, atKill)
        this.#stalledAtStartMs.set(sequence, this.#lagMeter.stalledMs(now()))
        return sequence
      },
      idOf: sequence => this.#log.idOf(sequence),
      finish: (sequence, outcome, connection = '') => {
        const stalledMs = this.#lagMeter.stalledMs(now()) - (this.#stalledAtStartMs.get(sequence) ?? 0)
        this.#stalledAtStartMs.delete(sequence)
        const sentAtMs = this.#log.sentAtMs(sequence)
        if (sentAtMs !== undefined) onEnd?.(outcome, now() - sentAtMs)
        this.#log.finish(sequence, outcome, now(), { connection, stalledMs })
      },
      recordDoubleEcho: sequence => this.#log.recordDoubleEcho(sequence),
    }
  }
}
