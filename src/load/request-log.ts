import { assert } from '../base/tools/index.ts'
import { type Act, type ActStats, addCounts, newAct, computeActStats } from './acts.ts'
import { isPost, type RequestKind, KINDS } from './kinds.ts'

/** The result of a request, as the client sees it. */
export type Outcome =
  /** The response was correct. `server` is the name that the server sent in its response. */
  | { readonly kind: 'good'; readonly server: string | undefined }
  /**
   * There was no correct response. `mayHaveRun` is true if a server may have executed the request:
   * the connection broke after the request was sent, the status was 502 or 504, or no response
   * arrived in time.
   */
  | {
      readonly kind: 'bad'
      readonly error: string
      readonly mayHaveRun: boolean
      readonly server?: string | undefined
      /** For a WebSocket message, the ID of the request that opened its connection. */
      readonly socketId?: string
      /**
       * True if the request was never sent, because this process ran into one of its own resource
       * limits.
       */
      readonly isUnsent?: boolean
    }

export type BadOutcome = Extract<Outcome, { readonly kind: 'bad' }>

/** A request that didn't get a good response. The field names are part of the JSON output. */
export interface Failure {
  readonly id: string
  readonly kind: RequestKind
  /** The act in which the request was sent. */
  readonly act: string
  /** When the request was sent, on the monotonic clock. */
  readonly sentAtMs: number
  readonly tookMs: number
  /** A description of the error. */
  readonly what: string
  readonly countedAs: 'lost' | 'unknown'
  readonly server: string | undefined
  /** The type of connection, for example `kept connection`. */
  readonly how: string
  /** For a WebSocket message, the ID of the request that opened its connection. */
  readonly socketId: string | undefined
}

/** The statistics for a whole run. */
export interface LoadStats extends ActStats {
  readonly inFlight: number
  /** Requests that this process could not send. They are neither `sent` nor `lost`. */
  readonly unsent: number
  /** How many of the `lost` requests were stuck on a hung server. Only known after `recordHeldRequests`. */
  readonly held: number
  /** Good responses in the last complete second. */
  readonly perSecond: number
  /** The number of good responses from each server, keyed by the name that the server sent. */
  readonly byServer: Readonly<Record<string, number>>
  readonly acts: readonly ActStats[]
  /**
   * Details of the first `LOST_LISTED_MAX` lost requests, and of the first `FAILURES_MAX` requests that
   * count as `unknown`. Lost requests that were stuck on a hung server (`held`) are left out.
   */
  readonly failures: readonly Failure[]
  /** The number of responses that took longer than `SLOW_MS`. */
  readonly slow: number
  /** How many of the `slow` responses were slow mainly because the load generator itself stalled. */
  readonly slowOwn: number
  /**
   * The number of POSTs that got a good response but appear in no ledger. They count as lost. Only
   * known after `reconcileWithLedgers`.
   */
  readonly unexecuted: number
}

/** The result of comparing the servers' ledgers with the sent requests. */
export interface Reconciliation {
  /** Ids of requests that ran more than once. */
  readonly doubled: readonly string[]
  /**
   * IDs of POSTs that got a good response, but that no server recorded as executed. They count as lost.
   */
  readonly unexecuted: readonly string[]
}

/** A response that takes longer than this counts as slow. */
export const SLOW_MS = 100
/** The maximum number of lost requests to list in the statistics. This is enough to see a pattern. */
const LOST_LISTED_MAX = 50
/**
 * The maximum number of failed requests for which details are kept. The limit applies separately to
 * those counted as `lost` and as `unknown`. A killed or hung server never has more requests than this
 * in flight.
 */
const FAILURES_MAX = 5000
/** The maximum number of server names to track. A limit is needed because servers can send any name. */
const SERVERS_MAX = 1024
/** The maximum number of acts. Once it is reached, all further requests count toward the last act. */
const ACTS_MAX = 1000
/** The maximum length of an act's name, which may come from a script. */
const NAME_LENGTH_MAX = 100

interface InFlight {
  readonly kind: RequestKind
  readonly sentAtMs: number
  readonly act: Act
  /** The server at the other end of the connection. Undefined if it is unknown. */
  readonly server: string | undefined
  /**
   * The names of the killed servers that the request may have reached. An entry is undefined if the
   * kill didn't name a server.
   */
  readonly killed: (string | undefined)[]
}

/**
 * Records the requests of one run. It does no I/O, and takes the time as an argument. Every request
 * that is sent ends up as good, lost or unknown, and belongs to the phase of the run (the act) in which
 * it was sent.
 *
 * A request that fails while a server is being killed counts as unknown if it may have reached that
 * server and a proxy isn't allowed to retry it. That covers all POSTs, because their server isn't
 * known. It also covers WebSocket messages whose connection goes to the killed server or is still being
 * opened. A failed GET always counts as lost, because the proxy could have retried it.
 */
export class RequestLog {
  readonly #run: string
  readonly #acts: Act[]
  readonly #inFlight = new Map<number, InFlight>()
  readonly #byServer = new Map<string, { good: number; lastAtMs: number }>()
  readonly #failures: Record<Failure['countedAs'], Failure[]> = { lost: [], unknown: [] }
  /**
   * Records which requests were POSTs that got a good response. The index is the request's sequence
   * number. For such a POST, the value is 1 plus the position of its kind in `KINDS`, and for any other
   * request it is 0. This is a typed array because a Map can't hold enough entries for a long run.
   */
  #goodPosts = new Uint8Array(4096)
  /**
   * The names of the servers that are currently being killed. An entry is undefined if the kill didn't
   * name a server.
   */
  readonly #killing: (string | undefined)[] = []
  #nextSequence = 0
  /** The good responses in the current second, and in the second before it. */
  #thisSecond = { index: 0, good: 0, goodBefore: 0 }
  #slow = 0
  #slowOwn = 0
  #unexecuted = 0
  #unsent = 0
  #held = 0

  /**
   * @param run the prefix for all request IDs of this run. Each server keeps a list of the IDs that it
   *   has executed (its ledger), and the prefix lets several runs share that list.
   * @param act the name of the first act
   */
  constructor(run: string, act = 'start') {
    this.#run = run
    this.#acts = [newAct(act, 0)]
  }

  /** Starts a new act. Requests that are sent from now on belong to it. */
  beginAct(name: string): void {
    if (this.#acts.length < ACTS_MAX)
      this.#acts.push(newAct(name.slice(0, NAME_LENGTH_MAX), this.#nextSequence))
  }

  /**
   * Marks the start of a kill. Call this before a server is killed or frozen. Requests that are in
   * flight now, or that are sent before `recordKillEnd`, may then be counted as unknown instead of lost.
   * @param server the name that the server sends in its responses. Without it, failed messages on open
   *   WebSockets count as lost.
   */
  recordKillStart(server?: string): void {
    this.#killing.push(server)
    for (const request of this.#inFlight.values())
      if (mayHaveReachedKilledServer(request, server)) markExposedToKill(request, server)
  }

  /**
   * Marks the end of a kill. Call this once the killed server is gone. The kill no longer excuses
   * requests that are sent from now on: if they fail, they count as `lost` rather than `unknown`.
   * Without a server name, the oldest kill in progress is ended.
   */
  recordKillEnd(server?: string): void {
    const index = server === undefined ? 0 : this.#killing.indexOf(server)
    assert(
      this.#killing.length > 0 && index >= 0,
      '"kill-ends" was sent without a matching "kill-begins"',
    )
    this.#killing.splice(index, 1)
  }

  /** The number of kills in progress, for which `recordKillStart` has been called but `recordKillEnd` hasn't. */
  get kills(): number {
    return this.#killing.length
  }

  /**
   * Records a request that is being sent.
   * @param server for a WebSocket message, the server at the other end of the connection
   * @param atKill for a WebSocket message, true if the connection was open when its server was killed
   * @returns the request's sequence number, which `idOf` converts to an ID
   */
  recordSent(kind: RequestKind, nowMs: number, server?: string, atKill = false): number {
    const sequence = this.#nextSequence++
    const act = this.#acts.at(-1) as Act
    const request = { kind, sentAtMs: nowMs, act, server, killed: [] }
    act.counts[kind].sent++
    this.#inFlight.set(sequence, request)
    if (atKill) markExposedToKill(request, server)
    for (const killed of this.#killing)
      if (mayHaveReachedKilledServer(request, killed)) markExposedToKill(request, killed)
    return sequence
  }

  /** Returns when a request was sent, or undefined if it has already finished. */
  sentAtMs(sequence: number): number | undefined {
    return this.#inFlight.get(sequence)?.sentAtMs
  }

  idOf(sequence: number): string {
    return `${this.#run}-${sequence}`
  }

  /**
   * Records the outcome of a request. Further calls for the same request, such as for an error after an
   * abort, are ignored.
   * @param details `connection` describes the type of connection, and `stalledMs` is how long this
   *   process stalled while the request was in flight
   */
  recordOutcome(
    sequence: number,
    outcome: Outcome,
    nowMs: number,
    {
      connection = '',
      stalledMs = 0,
    }: { readonly connection?: string; readonly stalledMs?: number } = {},
  ): void {
    const request = this.#inFlight.get(sequence)
    if (request === undefined) return
    this.#inFlight.delete(sequence)
    if (outcome.kind === 'bad' && outcome.isUnsent === true) return this.#recordUnsentRequest(request)
    const { kind, sentAtMs, act, killed } = request
    const tookMs = nowMs - sentAtMs
    act.counts[kind].histogram.record(tookMs)
    if (tookMs > SLOW_MS) {
      this.#slow++
      if (stalledMs >= tookMs / 2) this.#slowOwn++
    }
    if (outcome.kind === 'good')
      return this.#recordGoodResponse(sequence, request, outcome.server, nowMs)
    const countedAs = killed.length > 0 && outcome.mayHaveRun ? 'unknown' : 'lost'
    act.counts[kind][countedAs]++
    const listed = this.#failures[countedAs]
    if (listed.length >= FAILURES_MAX) return
    const { error: what, server = request.server, socketId } = outcome
    const id = this.idOf(sequence)
    listed.push({
      id,
      kind,
      act: act.name,
      sentAtMs,
      tookMs,
      what,
      countedAs,
      server,
      how: connection,
      socketId,
    })
  }

  /** Records a second echo of a WebSocket message. */
  recordDoubleEcho(sequence: number): void {
    this.#findAct(sequence).counts.websocket.doubled++
  }

  /** Returns the time of the last good response from `server`, or undefined if there was none. */
  lastServedMs(server: string): number | undefined {
    return this.#byServer.get(server)?.lastAtMs
  }

  /**
   * Compares the IDs of the requests that servers executed with the requests that were sent. Call this
   * once at the end of the run, with the IDs from all servers. IDs from other runs are ignored.
   * @param isComplete false if a ledger is missing, in which case a POST that appears in no ledger may
   *   still have been executed
   */
  reconcileWithLedgers(executedIds: Iterable<string>, isComplete = true): Reconciliation {
    const executions = this.#countExecutions(executedIds)
    const doubled: string[] = []
    const unexecuted: string[] = []
    for (let sequence = 0; sequence < this.#nextSequence; sequence++) {
      const times = executions[sequence] as number
      const goodKind = KINDS[(this.#goodPosts[sequence] ?? 0) - 1]
      if (times > 1) {
        doubled.push(this.idOf(sequence))
        this.#findAct(sequence).counts[goodKind ?? 'post'].doubled++
      } else if (isComplete && times === 0 && goodKind !== undefined) {
        unexecuted.push(this.idOf(sequence))
        const counts = this.#findAct(sequence).counts[goodKind]
        counts.good--
        counts.lost++
      }
    }
    this.#unexecuted = unexecuted.length
    return { doubled, unexecuted }
  }

  /**
   * Counts the lost requests that were stuck on a hung server as `held`, and removes them from the list
   * of failures. Call this at the end of the run.
   * @param ids the IDs of the requests that the server held. The ID of a WebSocket covers all of its
   *   messages.
   */
  recordHeldRequests(ids: Iterable<string>): void {
    const held = new Set(ids)
    const others = this.#failures.lost.filter(({ id, socketId }) => !held.has(socketId ?? id))
    this.#held += this.#failures.lost.length - others.length
    this.#failures.lost = others
  }

  stats(nowMs: number): LoadStats {
    this.#startNewSecondIfDue(nowMs)
    const total = newAct('total', 0)
    for (const act of this.#acts)
      for (const kind of KINDS) addCounts(total.counts[kind], act.counts[kind])
    return {
      ...computeActStats(total),
      inFlight: this.#inFlight.size,
      unsent: this.#unsent,
      held: this.#held,
      perSecond: this.#thisSecond.goodBefore,
      byServer: Object.fromEntries([...this.#byServer].map(([server, { good }]) => [server, good])),
      acts: this.#acts.map(computeActStats),
      failures: [...this.#failures.lost.slice(0, LOST_LISTED_MAX), ...this.#failures.unknown],
      slow: this.#slow,
      slowOwn: this.#slowOwn,
      unexecuted: this.#unexecuted,
    }
  }

  #recordUnsentRequest({ act, kind, killed }: InFlight): void {
    this.#unsent++
    act.counts[kind].sent--
    if (killed.length > 0) act.counts[kind].atKills--
  }

  #recordGoodResponse(
    sequence: number,
    request: InFlight,
    server: string | undefined,
    nowMs: number,
  ): void {
    const counts = request.act.counts[request.kind]
    counts.good++
    if (wasAnsweredElsewhere(request, server)) counts.atKills--
    this.#startNewSecondIfDue(nowMs)
    this.#thisSecond.good++
    if (isPost(request.kind)) this.#markGoodPost(sequence, request.kind)
    if (server === undefined) return
    const responses = this.#byServer.get(server)
    if (responses !== undefined) {
      responses.good++
      responses.lastAtMs = nowMs
    } else if (this.#byServer.size < SERVERS_MAX)
      this.#byServer.set(server, { good: 1, lastAtMs: nowMs })
  }

  #markGoodPost(sequence: number, kind: RequestKind): void {
    if (sequence >= this.#goodPosts.length) {
      // A typed array can't grow, so copy it into a larger one.
      const larger = new Uint8Array(Math.max(sequence + 1, this.#goodPosts.length * 2))
      larger.set(this.#goodPosts)
      this.#goodPosts = larger
    }
    this.#goodPosts[sequence] = KINDS.indexOf(kind) + 1
  }

  /** Returns how often each request was executed, by sequence number. */
  #countExecutions(executed: Iterable<string>): Uint8Array {
    const executions = new Uint8Array(this.#nextSequence)
    const prefix = `${this.#run}-`
    for (const id of executed) {
      const sequence = id.startsWith(prefix) ? Number(id.slice(prefix.length)) : -1
      if (sequence in executions)
        executions[sequence] = Math.min(255, (executions[sequence] as number) + 1)
    }
    return executions
  }

  #findAct(sequence: number): Act {
    return this.#acts.findLast(act => act.firstSequence <= sequence) as Act
  }

  #startNewSecondIfDue(nowMs: number): void {
    const index = Math.floor(nowMs / 1000)
    if (index === this.#thisSecond.index) return
    const isNext = index === this.#thisSecond.index + 1
    this.#thisSecond = { index, good: 0, goodBefore: isNext ? this.#thisSecond.good : 0 }
  }
}

/**
 * Returns true if a request may have reached the killed server. That is the case for every POST, and
 * for a WebSocket message whose connection goes to that server or is still being opened.
 */
function mayHaveReachedKilledServer({ kind, server }: InFlight, killed: string | undefined): boolean {
  if (isPost(kind)) return true
  return kind === 'websocket' && (server === undefined || server === killed)
}

function markExposedToKill(request: InFlight, killed: string | undefined): void {
  if (request.killed.length === 0) request.act.counts[request.kind].atKills++
  request.killed.push(killed)
}

/**
 * Returns true if the request was in flight during a kill, but its response came from a server that
 * wasn't killed.
 */
function wasAnsweredElsewhere({ killed }: InFlight, server: string | undefined): boolean {
  if (killed.length === 0 || server === undefined) return false
  return killed.every(name => name !== undefined && name !== server)
}
